# What a stock image of Debian or Ubuntu lacks. The programs come from package repositories. The rules, the dashboards and Grafana's
# settings are in Lockgate's package, so they match the brokers' release and take no room in the user data.

locals {
  shipped  = "/usr/share/lockgate/monitoring"
  programs = "prometheus prometheus-alertmanager prometheus-node-exporter"

  # An earlier attempt may have been interrupted. Files that the user data has written are kept.
  apt = file("${path.module}/templates/apt.sh")

  # A unit of its own, because alerts must not depend on Grafana's repository.
  grafana = {
    "/etc/lockgate/install-grafana" = templatefile("${path.module}/templates/install-grafana.sh.tftpl", {
      apt     = local.apt
      shipped = local.shipped
    })

    "/etc/systemd/system/lockgate-grafana.service" = file("${path.module}/templates/lockgate-grafana.service")
  }

  stock_files = var.package == null ? {} : merge(
    module.package[0].files,
    local.grafana,
    {
      "/etc/default/prometheus"               = "ARGS=\"--storage.tsdb.retention.time=30d --web.listen-address=127.0.0.1:9090\"\n"
      "/etc/default/prometheus-alertmanager"  = "ARGS=\"--web.listen-address=127.0.0.1:9095 --cluster.listen-address=\"\n"
      "/etc/default/prometheus-node-exporter" = "ARGS=\"--web.listen-address=127.0.0.1:9100 --no-collector.textfile\"\n"
    },
    !var.share_dashboards ? {} : {
      "/etc/systemd/system/grafana-server.service.d/shared.conf" = "[Service]\nEnvironment=GF_SERVER_HTTP_ADDR=0.0.0.0\n"
    },
  )
}

module "package" {
  source = "../package"
  count  = var.package == null ? 0 : 1

  package = var.package

  # The packages would start their services before the disk, the rules and the cluster exist.
  before = [
    local.apt,
    "systemctl mask --runtime prometheus prometheus-alertmanager",
    "add ${local.programs}",
    "systemctl unmask --runtime prometheus prometheus-alertmanager",
  ]

  after = concat(
    [templatefile("${path.module}/templates/copy-rules.sh.tftpl", {
      shipped = local.shipped
    })],
    [for command in local.start : join(" ", command)],
    ["systemctl enable --now --no-block lockgate-grafana.service"],
  )
}

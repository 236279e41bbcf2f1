# Installs what a stock image of Debian or Ubuntu lacks. The programs come from package repositories. The rules, the dashboards and
# Grafana's settings are in Lockgate's package, so they match the brokers' release and take no room in the user data.

locals {
  is_stock_image = var.package != null

  shipped_folder = "/usr/share/lockgate/monitoring"
  programs       = "prometheus prometheus-alertmanager prometheus-node-exporter"

  # Defines the shell function `add`, which installs packages. It first completes any interrupted installation, and it keeps the
  # configuration files that the user data has written.
  apt_function = file("${path.module}/templates/apt.sh")

  # A separate unit installs Grafana, because alerts must not depend on Grafana's repository.
  grafana_files = {
    "/etc/lockgate/install-grafana" = templatefile("${path.module}/templates/install-grafana.sh.tftpl", {
      apt     = local.apt_function
      shipped = local.shipped_folder
    })

    "/etc/systemd/system/lockgate-grafana.service" = file("${path.module}/templates/lockgate-grafana.service")
  }

  argument_files = {
    "/etc/default/prometheus"               = "ARGS=\"--storage.tsdb.retention.time=30d --web.listen-address=127.0.0.1:9090\"\n"
    "/etc/default/prometheus-alertmanager"  = "ARGS=\"--web.listen-address=127.0.0.1:9095 --cluster.listen-address=\"\n"
    "/etc/default/prometheus-node-exporter" = "ARGS=\"--web.listen-address=127.0.0.1:9100 --no-collector.textfile\"\n"
  }

  shared_dashboard_files = {
    "/etc/systemd/system/grafana-server.service.d/shared.conf" = "[Service]\nEnvironment=GF_SERVER_HTTP_ADDR=0.0.0.0\n"
  }

  stock_files = !local.is_stock_image ? {} : merge(
    module.package[0].files,
    local.grafana_files,
    local.argument_files,
    var.share_dashboards ? local.shared_dashboard_files : {},
  )
}

module "package" {
  source = "../package"
  count  = local.is_stock_image ? 1 : 0

  package = var.package

  # The services are masked during the installation, or the packages would start them before the disk, the rules and the cluster exist.
  before = [
    local.apt_function,
    "systemctl mask --runtime prometheus prometheus-alertmanager",
    "add ${local.programs}",
    "systemctl unmask --runtime prometheus prometheus-alertmanager",
  ]

  after = concat(
    [templatefile("${path.module}/templates/copy-rules.sh.tftpl", {
      shipped = local.shipped_folder
    })],
    [for command in local.start_commands : join(" ", command)],
    ["systemctl enable --now --no-block lockgate-grafana.service"],
  )
}

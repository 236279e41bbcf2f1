# User data that makes a machine monitor one cluster. It is the same for all clouds. The monitoring image has the programs, rules and
# dashboards; stock.tf installs them on a stock image.

locals {
  access = {
    # With the content type, which Debian's Prometheus omits in its discovery requests.
    authorization = { type = "Bearer", credentials_file = "/etc/prometheus/lockgate.token" }
    tls_config    = { ca_file = "/etc/prometheus/lockgate-ca.pem" }
  }
  # Any broker returns the addresses of all brokers. One that has left as planned must be dropped well before an alert's minute ends.
  brokers = [merge(local.access, { url = "https://${var.bootstrap_host}:9644/sd", refresh_interval = "10s" })]
  labels = [
    { target_label = "cluster", replacement = var.cluster },
    { source_labels = ["__address__"], regex = "(.*):\\d+", target_label = "host" },
  ]

  prometheus = {
    global     = { scrape_interval = "15s", evaluation_interval = "15s" }
    rule_files = ["/etc/prometheus/lockgate.rules.yml"]
    alerting   = { alertmanagers = [{ static_configs = [{ targets = ["127.0.0.1:9095"] }] }] }
    scrape_configs = [
      merge(local.access, { job_name = "lockgate", http_sd_configs = local.brokers, relabel_configs = local.labels }),
      {
        job_name        = "node"
        http_sd_configs = [for discovery in local.brokers : discovery if var.node_exporters]
        relabel_configs = concat(local.labels, [
          { target_label = "__scheme__", replacement = "http" },
          { source_labels = ["host"], target_label = "__address__", replacement = "$1:9100" },
        ])
        static_configs = [{ targets = ["127.0.0.1:9100"] }]
      },
    ]
  }

  # The receiver may have a second one under this key.
  warning_receivers = [for key, receiver in merge(var.receiver, {}) : merge(receiver, { name = key }) if key == "warnings"]

  alertmanager = {
    route = {
      receiver        = "operators"
      group_by        = ["alertname", "cluster"]
      repeat_interval = "4h"
      routes = concat(
        [{ matchers = ["severity=\"critical\""], group_wait = "10s", repeat_interval = "1h" }],
        [for receiver in local.warning_receivers : { matchers = ["severity=\"warning\""], receiver = receiver.name }],
      )
    }
    receivers = concat(
      [{ for key, value in merge(var.receiver, { name = "operators" }) : key => value if key != "warnings" }],
      local.warning_receivers,
    )
  }

  # The certificate authority and the token may be replaced at any time. Prometheus rereads both files itself.
  trust = templatefile("${path.module}/templates/lockgate-trust.service.tftpl", {
    environment = join("\n", [for name, value in merge({ LOCKGATE_CLUSTER = var.cluster_url }, var.environment) : "Environment=\"${name}=${value}\""])
  })

  units = { for name, text in var.units : "/etc/systemd/system/${name}" => text }

  files = merge(local.secret, local.stock_files, local.units, {
    "/etc/prometheus/prometheus.yml"             = yamlencode(local.prometheus)
    "/etc/prometheus/alertmanager.yml"           = yamlencode(local.alertmanager)
    "/etc/systemd/system/lockgate-trust.service" = local.trust
    "/etc/systemd/system/lockgate-trust.timer"   = file("${path.module}/templates/lockgate-trust.timer")
    # The cluster may be created at the same time, so the command is retried until it exists.
    "/etc/systemd/system/prometheus.service.d/lockgate.conf"              = file("${path.module}/templates/prometheus.conf")
    "/etc/systemd/system/prometheus-alertmanager.service.d/lockgate.conf" = file("${path.module}/templates/alertmanager.conf")
  })

  # The disk may be attached after the machine has started, and is empty the first time.
  mount = "${var.disk} /var/lib/prometheus ext4 nofail,x-systemd.makefs,x-systemd.device-timeout=10min 0 2\n"

  services = concat(
    ["lockgate-trust.timer", "prometheus.service", "prometheus-alertmanager.service"],
    var.secret == null ? [] : ["receiver-secret.timer"],
  )
  start = [
    ["systemctl", "daemon-reload"],
    ["systemctl", "start", "var-lib-prometheus.mount"],
    # The user may have had another id on the disk's previous machine.
    ["chown", "--recursive", "prometheus:", "/var/lib/prometheus"],
    concat(["systemctl", "enable"], local.services),
    concat(["systemctl", "restart", "--no-block"], local.services),
  ]

  cloud_init = {
    write_files = concat(
      [for path, content in local.files : { path = path, content = content }],
      [{ path = "/etc/fstab", content = local.mount, append = true }],
    )
    runcmd = concat(
      [for command in local.start : command if var.package == null],
      [for unit in concat(module.package[*].unit, keys(var.units)) : ["systemctl", "enable", "--now", "--no-block", unit]],
    )
  }
  user_data = "#cloud-config\n${yamlencode(local.cloud_init)}"
}

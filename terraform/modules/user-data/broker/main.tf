# User data that makes a machine part of a cluster. It is the same for all clouds and brokers: each broker
# finds its own address and zone, so adding one does not change the others. It contains no secrets; these are in the bucket.

locals {
  registry = { "schema_registry.enabled" = true, "schema_registry.bind" = "0.0.0.0:8081" }
  settings = merge(var.settings, var.schema_registry ? local.registry : null, {
    "cluster.url"               = var.cluster_url
    "cluster.bind"              = "0.0.0.0:9094"
    "cluster.advertised"        = "auto"
    "cluster.bootstrap_servers" = var.bootstrap_servers
    "cluster.zone"              = "auto"
    "http.bind"                 = "0.0.0.0:9644"
    "http.tls"                  = true
  })

  # Strings, numbers and lists have the same format in JSON and TOML. Names of topic configs contain dots.
  lines = [
    for key, value in local.settings :
    "${replace(key, "/^topic_defaults\\.(.*)$/", "topic_defaults.\"$1\"")} = ${jsonencode(value)}"
  ]

  config = <<-EOT
    ${join("\n", local.lines)}

    [[listeners]]
    name = "clients"
    bind = "0.0.0.0:9093"
    advertised = "auto"
  EOT

  # All clouds show a machine's serial console, also after the machine is gone.
  report = <<-EOT
    [Service]
    ExecStopPost=+-/bin/sh -c '[ "$$SERVICE_RESULT" = success ] || journalctl --unit lockgate --lines 10 --output cat --no-pager >/dev/console'
  EOT

  # A unit of its own, because it is repeated until the package is installed, also after a restart of the machine.
  installation = var.package == null ? {} : {
    "/etc/lockgate/install" = <<-EOT
      set -eu
      download() {
        ${indent(2, trimspace(var.package.download))}
      }
      package=$(mktemp)
      trap 'rm -f "$package"' EXIT
      download "$package"
      if ! echo "${var.package.sha256}  $package" | sha256sum --check --status; then
        echo "The package is not installed: its checksum is not ${var.package.sha256}." >&2
        exit 1
      fi
      # The configuration exists already and is kept. The image may contain another version.
      if command -v dpkg >/dev/null; then
        dpkg --force-confold --install "$package"
      else
        rpm --upgrade --replacepkgs --oldpackage "$package"
      fi
      touch /etc/lockgate/installed
    EOT

    "/etc/systemd/system/lockgate-install.service" = <<-EOT
      [Unit]
      Description=Installation of the broker from the cluster's bucket
      Wants=network-online.target
      After=network-online.target
      ConditionPathExists=!/etc/lockgate/installed
      StartLimitIntervalSec=0

      [Service]
      Type=oneshot
      ExecStart=/bin/sh /etc/lockgate/install
      ExecStartPost=/bin/systemctl enable --now --no-block lockgate.service
      Restart=on-failure
      RestartSec=10
      StandardOutput=journal+console

      [Install]
      WantedBy=multi-user.target
    EOT
  }
  broker_unit = var.package == null ? "lockgate.service" : "lockgate-install.service"

  # A broker does not start with an unknown setting, and Terraform does not know its release. So the machine asks the broker first.
  zone_subnets = sort(distinct(concat(var.zone_subnets, try(tolist(var.settings["cluster.zone_subnets"]), []))))
  zones = length(var.zone_subnets) == 0 ? {} : {
    "/etc/lockgate/zones" = "LOCKGATE_CLUSTER__ZONE_SUBNETS=${join(",", local.zone_subnets)}\n"

    "/etc/systemd/system/lockgate.service.d/zones.conf" = <<-EOT
      [Service]
      ExecStartPre=+-/bin/sh -c 'rm -f /run/lockgate-zones; env "$$(cat /etc/lockgate/zones)" lockgate check-config /etc/lockgate/lockgate.toml && cp /etc/lockgate/zones /run/lockgate-zones'
      EnvironmentFile=-/run/lockgate-zones
    EOT
  }

  files = merge(
    {
      "/etc/lockgate/lockgate.toml"                        = local.config
      "/etc/systemd/system/lockgate.service.d/report.conf" = local.report
    },
    local.installation,
    local.zones,
    { for name, text in var.units : "/etc/systemd/system/${name}" => text },
    length(var.environment) == 0 ? {} : {
      "/etc/lockgate/environment" = join("", [for name, value in var.environment : "${name}=${value}\n"])
    },
  )

  cloud_init = {
    write_files = [for path, content in local.files : { path = path, content = content }]
    # Starts without waiting, because a broker is ready only when its cluster is.
    runcmd = [concat(["systemctl", "enable", "--now", "--no-block", local.broker_unit], keys(var.units))]
  }
}

# User data for a machine that copies restore points to the backup, and reports the age of the newest verified one.

locals {
  point_seconds = ceil(try(var.settings["cluster.backup_interval_ms"], 0) / 1000)
  copy_seconds  = var.backup.interval_minutes == null ? local.point_seconds : ceil(var.backup.interval_minutes * 60)
  # A point can be one interval old when it is copied. The rest is time for the copy, and for a failed attempt.
  max_age_seconds = 2 * (local.point_seconds + local.copy_seconds)

  # An immutable bucket refuses to delete old points, which would fail each copy.
  keep = var.backup.immutable ? "" : " --keep ${var.backup.keep}"

  script = <<-EOT
    ${join("\n", var.before)}
    max_age=${local.max_age_seconds}
    report() (
      set -eu
      ${indent(2, trimspace(var.report))}
    )
    # Until the first copy, the age counts from 1970.
    [ -s created ] || echo 0 >created
    while :; do
      report $(($(date +%s) - $(cat created)))
      sleep ${min(local.copy_seconds, 60)}
    done &
    while :; do
      if lockgate backup copy --from '${var.cluster_url}' --to '${var.backup_url}'${local.keep} --json >copied &&
        python3 -c 'import json; print(json.load(open("copied"))["point"]["created_ms"] // 1000)' >new; then
        mv new created
        sleep ${local.copy_seconds}
      else
        sleep ${min(local.copy_seconds, 300)}
      fi
    done
  EOT

  unit = <<-EOT
    [Unit]
    Description=Copies of restore points to the backup

    [Service]
    ExecStart=/bin/sh /etc/lockgate-copy
    Restart=always
    RestartSec=60
    DynamicUser=yes
    StateDirectory=lockgate-copy
    WorkingDirectory=/var/lib/lockgate-copy
    StandardOutput=journal+console

    [Install]
    WantedBy=multi-user.target
  EOT

  files = merge({ "/etc/lockgate-copy" = local.script, "/etc/systemd/system/lockgate-copy.service" = local.unit }, one(module.package[*].files))

  # The reports do not wait for the package, so that a failed installation raises the alarm too.
  cloud_init = {
    write_files = [for path, content in local.files : { path = path, content = content }]
    runcmd      = [for unit in concat(["lockgate-copy.service"], module.package[*].unit) : ["systemctl", "enable", "--now", "--no-block", unit]]
  }
}

module "package" {
  source = "../package"
  count  = var.package == null ? 0 : 1

  package = var.package
  after   = ["systemctl restart lockgate-copy.service"]
}

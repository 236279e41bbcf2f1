# User data for a machine that copies restore points to the backup, and reports the age of the newest verified one.

locals {
  # The intervals between two restore points and between two copies. By default they are the same.
  point_seconds = ceil(try(var.settings["cluster.backup_interval_ms"], 0) / 1000)
  copy_seconds  = var.backup.interval_minutes == null ? local.point_seconds : ceil(var.backup.interval_minutes * 60)

  # A restore point can be one interval old when it is copied. The factor of two leaves time for the copy and for a failed attempt.
  max_age_seconds = 2 * (local.point_seconds + local.copy_seconds)

  # An immutable bucket refuses to delete old restore points, so every copy with --keep would fail.
  keep_option = var.backup.immutable ? "" : " --keep ${var.backup.keep}"

  script = templatefile("${path.module}/templates/copy.sh.tftpl", {
    before          = join("\n", var.before)
    max_age_seconds = local.max_age_seconds
    report          = indent(2, trimspace(var.report))
    report_seconds  = min(local.copy_seconds, 60)
    cluster_url     = var.cluster_url
    backup_url      = var.backup_url
    keep            = local.keep_option
    copy_seconds    = local.copy_seconds
    retry_seconds   = min(local.copy_seconds, 300)
  })

  copy_files = {
    "/etc/lockgate-copy"                        = local.script
    "/etc/systemd/system/lockgate-copy.service" = file("${path.module}/templates/lockgate-copy.service")
  }
  package_files = one(module.package[*].files) # null without a package
  files         = merge(local.copy_files, local.package_files)

  # The copy service starts without waiting for the package, so that its reports also raise the alarm if the installation fails.
  units_to_enable = concat(["lockgate-copy.service"], module.package[*].unit)

  cloud_init = {
    write_files = [for path, content in local.files : { path = path, content = content }]
    runcmd      = [for unit in local.units_to_enable : ["systemctl", "enable", "--now", "--no-block", unit]]
  }
}

module "package" {
  source = "../package"
  count  = var.package == null ? 0 : 1

  package = var.package
  after   = ["systemctl restart lockgate-copy.service"]
}

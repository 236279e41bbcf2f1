# The part of the user data that installs Lockgate's package from the cluster's bucket.

locals {
  unit_name = "lockgate-install.service"

  script = templatefile("${path.module}/templates/install.sh.tftpl", {
    before   = join("\n", var.before)
    download = indent(2, trimspace(var.package.download))
    sha256   = var.package.sha256
    after    = join("\n", var.after)
  })

  # The installation has its own systemd unit, so that it is retried until it succeeds, even after a reboot.
  unit_text = file("${path.module}/templates/lockgate-install.service")
}

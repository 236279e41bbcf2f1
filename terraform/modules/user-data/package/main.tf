# The part of the user data that installs Lockgate's package from the cluster's bucket.

locals {
  name = "lockgate-install.service"

  script = templatefile("${path.module}/templates/install.sh.tftpl", {
    before   = join("\n", var.before)
    download = indent(2, trimspace(var.package.download))
    sha256   = var.package.sha256
    after    = join("\n", var.after)
  })

  # A unit of its own, because it is repeated until the package is installed, also after a restart of the machine.
  unit = file("${path.module}/templates/lockgate-install.service")
}

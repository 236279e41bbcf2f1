# User data for a machine that forwards SSH connections to the brokers' ports, and does nothing else. It runs a stock image.

locals {
  sshd = templatefile("${path.module}/templates/sshd_config.tftpl", {
    destinations = join(" ", [for port in var.ports : "*:${port}"])
  })

  # Clients trust the bucket, so they find the machine's host key there. It is published at each start, until that succeeds.
  publish = templatefile("${path.module}/templates/publish.sh.tftpl", {
    publish = indent(2, trimspace(var.publish))
  })

  publish_unit = file("${path.module}/templates/lockgate-host-key.service")

  files = merge(var.files, {
    "/etc/ssh/sshd_config.d/10-jump.conf"           = local.sshd
    "/etc/ssh/publish"                              = local.publish
    "/etc/systemd/system/lockgate-host-key.service" = local.publish_unit
  })

  cloud_init = {
    # Without cloud-init's default user.
    users       = [{ name = "jump", shell = "/usr/sbin/nologin", lock_passwd = true, ssh_authorized_keys = var.ssh_keys }]
    ssh_pwauth  = false
    write_files = [for path, content in local.files : { path = path, content = content }]
    runcmd = [
      ["systemctl", "restart", "ssh.service"],
      ["systemctl", "enable", "--now", "--no-block", "lockgate-host-key.service"],
    ]
  }
}

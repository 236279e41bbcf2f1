# User data for a machine that forwards SSH connections to the brokers' ports, and does nothing else. It runs a stock image.

locals {
  sshd_config = templatefile("${path.module}/templates/sshd_config.tftpl", {
    destinations = join(" ", [for port in var.ports : "*:${port}"])
  })

  # Clients trust the bucket, so the machine publishes its host key to the bucket at each start, and retries until it succeeds.
  publish_script = templatefile("${path.module}/templates/publish.sh.tftpl", {
    publish = indent(2, trimspace(var.publish))
  })

  publish_unit = file("${path.module}/templates/lockgate-host-key.service")

  files = merge(var.files, {
    "/etc/ssh/sshd_config.d/10-jump.conf"           = local.sshd_config
    "/etc/ssh/publish"                              = local.publish_script
    "/etc/systemd/system/lockgate-host-key.service" = local.publish_unit
  })

  cloud_init = {
    # The list omits "default", so cloud-init does not create its default user.
    users       = [{ name = "jump", shell = "/usr/sbin/nologin", lock_passwd = true, ssh_authorized_keys = var.ssh_keys }]
    ssh_pwauth  = false
    write_files = [for path, content in local.files : { path = path, content = content }]
    runcmd = [
      ["systemctl", "restart", "ssh.service"],
      ["systemctl", "enable", "--now", "--no-block", "lockgate-host-key.service"],
    ]
  }
}

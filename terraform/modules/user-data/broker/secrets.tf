# Secrets must be neither in Terraform's state nor in the user data. The machine reads them from the cloud's store into memory, before
# the broker starts and then every five minutes. The broker notices new certificates, keytabs and passwords by itself.

locals {
  secrets_folder = "/run/lockgate-secrets"
  read_secrets   = "/usr/bin/python3 /etc/lockgate/read_secrets.py /etc/lockgate/secrets.json ${local.secrets_folder}"

  has_secrets  = length(var.secrets) > 0
  secret_units = local.has_secrets ? ["lockgate-secrets.timer"] : []
  secret_files = !local.has_secrets ? {} : {
    "/etc/lockgate/read_secrets.py" = file("${path.module}/read_secrets.py")
    "/etc/lockgate/secrets.json"    = jsonencode({ command = var.secret_command, secrets = var.secrets })

    "/etc/systemd/system/lockgate.service.d/secrets.conf" = "[Service]\nExecStartPre=+${local.read_secrets}\n"

    "/etc/systemd/system/lockgate-secrets.service" = templatefile("${path.module}/templates/lockgate-secrets.service.tftpl", {
      read_secrets = local.read_secrets
    })

    "/etc/systemd/system/lockgate-secrets.timer" = file("${path.module}/templates/lockgate-secrets.timer")
  }
}

# Receivers may need a secret, which must be stored neither in Terraform's state nor in the user data. The machine reads it from the
# cloud's store.

locals {
  # Python code that reads the secret into its variable `secret`, either with a shell command or with an access token.
  read_secret = var.secret == null ? null : var.secret.command != null ? local.read_with_command : local.read_with_token

  # Both templates are always rendered, so try() covers the case that var.secret is null.
  read_with_command = templatefile("${path.module}/templates/read-with-command.py.tftpl", {
    command = jsonencode(try(var.secret.command, null))
  })

  read_with_token = templatefile("${path.module}/templates/read-with-token.py.tftpl", {
    token_url = jsonencode(try(var.secret.token_url, null))
    url       = jsonencode(try(var.secret.url, null))
  })

  secret_files = var.secret == null ? {} : {
    "/etc/prometheus/receiver-secret.py" = templatefile("${path.module}/templates/receiver-secret.py.tftpl", {
      read_secret = local.read_secret
    })
    "/etc/systemd/system/receiver-secret.service" = file("${path.module}/templates/receiver-secret.service")
    "/etc/systemd/system/receiver-secret.timer"   = file("${path.module}/templates/receiver-secret.timer")
  }
}

# How the brokers' machines read `secrets`.

locals {
  secret_command = templatefile("${path.module}/templates/read-secret.sh.tftpl", {
    credentials       = local.credentials
    print_credentials = local.print_credentials
    dns_suffix        = local.dns_suffix
  })

  has_secrets = length(var.secrets) > 0

  optional_secrets_policy = local.has_secrets ? {
    secrets = jsonencode({
      Version   = "2012-10-17"
      Statement = [{ Effect = "Allow", Action = "secretsmanager:GetSecretValue", Resource = values(var.secrets) }]
    })
  } : {}
}

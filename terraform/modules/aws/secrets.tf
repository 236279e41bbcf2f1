# How the brokers' machines read `secrets`.

locals {
  secret_command = <<-EOT
    ${local.credentials}
    region=$(echo "$1" | cut -d : -f 4)
    ${local.print_credentials} |
      get --config - --aws-sigv4 "aws:amz:$region:secretsmanager" --header 'X-Amz-Target: secretsmanager.GetSecretValue' \
        --header 'Content-Type: application/x-amz-json-1.1' --data "{\"SecretId\":\"$1\"}" \
        "https://secretsmanager.$region.${local.dns_suffix}/"
  EOT

  secrets_policy = length(var.secrets) == 0 ? {} : {
    secrets = jsonencode({
      Version   = "2012-10-17"
      Statement = [{ Effect = "Allow", Action = "secretsmanager:GetSecretValue", Resource = values(var.secrets) }]
    })
  }
}

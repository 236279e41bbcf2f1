# How the brokers' machines read `secrets`.

locals {
  # Captures the names of the vault and of the secret.
  secret_id_pattern = "(?i:/vaults/)([^/]+)(?i:/secrets/)([^/]+)$"

  secret_urls = {
    for name, id in var.secrets :
    name => format("https://%s.vault.azure.net/secrets/%s?api-version=7.4", regex(local.secret_id_pattern, id)...)
  }

  vault_request = templatefile("${path.module}/templates/request.sh.tftpl", {
    resource  = urlencode("https://vault.azure.net")
    client_id = local.broker_identity.client_id
  })
  secret_command = "${trimspace(local.vault_request)} --max-time 60 \"$1\""
}

resource "azurerm_role_assignment" "secrets" {
  for_each = local.creates_identities ? var.secrets : {}

  scope                = each.value
  role_definition_name = "Key Vault Secrets User"
  principal_id         = azurerm_user_assigned_identity.broker[0].principal_id
  principal_type       = "ServicePrincipal"
}

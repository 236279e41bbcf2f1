# The place of a restored cluster, and the permit to create a new one (see user-data/broker/permit.tf).

locals {
  # No other cluster's name has a dot.
  prefix = var.restore_number == 0 ? var.name : "${var.name}.${var.restore_number}"

  permit = one([for permit in azurerm_storage_container.permit : {
    stamp   = try(permit.metadata.stamp, "used")
    content = ""
    request = join(" ", [
      replace(trimspace(local.request), "CLIENT_ID", local.identity.client_id),
      "'${local.account_url}/${permit.name}?restype=container&comp=metadata'",
    ])
  }])

  # The id of a lost account is unknown during the plan, which would replace its protection and its DNS zone.
  restored_account_id = !var.restoring || var.bucket != null ? null : join("/", [
    "/subscriptions", local.subscription.id, "resourceGroups", local.resource_group.name,
    "providers/Microsoft.Storage/storageAccounts", local.account_name,
  ])
}

resource "terraform_data" "account_name" {
  input            = coalesce(var.storage_account_name, "unset")
  triggers_replace = var.restore_number

  lifecycle {
    ignore_changes = [input]

    postcondition {
      condition     = self.input == coalesce(var.storage_account_name, "unset")
      error_message = "Changing storage_account_name from \"${self.input}\" would delete all records. It is only for a restore after the account was lost, together with a higher restore_number: see docs/cloud-backups.md."
    }
  }
}

# It is an empty container, because Terraform may not write the cluster's blobs.
resource "azurerm_storage_container" "permit" {
  #checkov:skip=CKV2_AZURE_21:It is empty.
  count = var.create_once ? 1 : 0

  name                  = "${local.bucket.container}-permit"
  storage_account_id    = local.bucket.account_id
  container_access_type = "private"
  metadata              = { stamp = plantimestamp() }

  lifecycle {
    ignore_changes = [metadata]
  }
}

resource "azurerm_role_assignment" "permit" {
  count = var.create_once && var.identities == null ? 1 : 0

  scope                = azurerm_storage_container.permit[0].id
  role_definition_name = local.contributor
  principal_id         = azurerm_user_assigned_identity.broker[0].principal_id
  principal_type       = "ServicePrincipal"
}

# Even owners of the subscription need these roles for `lockgate backup restore`.
resource "azurerm_role_assignment" "restore" {
  for_each = !var.restoring || var.identities != null ? {} : merge(
    { (local.contributor) = local.container_id },
    # Azure refuses a second assignment of a role.
    var.backup == null || contains(local.backup_readers, data.azurerm_client_config.this.object_id) ? {} : { (local.reader) = local.backup_container_id },
  )

  scope                = each.value
  role_definition_name = each.key
  principal_id         = data.azurerm_client_config.this.object_id
}

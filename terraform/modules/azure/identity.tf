# Permissions. Read access to private/ or write access to shards/ gives full control of the cluster, so brokers, operators and
# clients have separate permissions: a role with a condition on blob names.

locals {
  identity = var.identities == null ? { id = azurerm_user_assigned_identity.broker[0].id, client_id = azurerm_user_assigned_identity.broker[0].client_id } : var.identities.broker

  containers   = "${local.bucket.account_id}/blobServices/default/containers"
  container_id = "${local.containers}/${local.bucket.container}"
  blobs        = "Microsoft.Storage/storageAccounts/blobServices/containers/blobs"
  reader       = "Storage Blob Data Reader"
  contributor  = "Storage Blob Data Contributor"
  writes       = [for action in ["read", "write", "delete"] : "${local.blobs}/${action}"]

  # Brokers have access to the whole container, which holds one cluster. No other role has access to logs/.
  access = {
    broker     = { role = one(azurerm_role_definition.broker[*].name), folders = [] }
    operator   = { role = local.reader, folders = ["public/", "admin/"] }
    client     = { role = local.reader, folders = ["public/"] }
    monitoring = { role = local.reader, folders = ["public/", "admin/metrics.token"] }
    copy       = { role = local.reader, folders = ["shards/", "private/points/", "private/backup/", "public/ca.pem"] }
  }

  # Each data action needs a blob name with one of the prefixes. A list request has a prefix instead of a name.
  conditions = {
    for role, access in local.access : role => length(access.folders) == 0 ? null : join(" AND ", [
      join(" OR ", [
        "((!(ActionMatches{'${local.blobs}/read'} AND NOT SubOperationMatches{'Blob.List'}) AND !(ActionMatches{'${local.blobs}/write'}) AND !(ActionMatches{'${local.blobs}/delete'}))",
        "(${join(" OR ", [for folder in access.folders : "@Resource[${local.blobs}:path] StringStartsWith '${local.prefix}/${folder}'"])}))",
      ]),
      join(" OR ", [
        "((!(ActionMatches{'${local.blobs}/read'} AND SubOperationMatches{'Blob.List'}))",
        "(${join(" OR ", [for folder in access.folders : "@Request[${local.blobs}:prefix] StringStartsWith '${local.prefix}/${folder}'"])}))",
      ]),
    ])
  }

  policies = {
    for role, access in local.access : role => {
      scope                = local.container_id
      role_definition_name = access.role
      condition            = local.conditions[role]
      condition_version    = local.conditions[role] == null ? null : "2.0"
    }
  }
}

resource "azurerm_user_assigned_identity" "broker" {
  count = var.identities == null ? 1 : 0

  name                = "${var.name}-broker"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  tags                = var.tags
}

# Azure's built-in role for writing blobs also allows deleting the whole container, which no condition can prevent.
resource "azurerm_role_definition" "broker" {
  count = var.identities == null ? 1 : 0

  name        = "Lockgate broker of ${local.account}/${var.name}"
  description = "Reads, writes and deletes objects"
  scope       = regex("^/subscriptions/[^/]+/resourceGroups/[^/]+", local.bucket.account_id)

  permissions {
    data_actions = local.writes
  }
}

resource "azurerm_role_assignment" "broker" {
  count = var.identities == null ? 1 : 0

  scope              = local.policies.broker.scope
  role_definition_id = azurerm_role_definition.broker[0].role_definition_resource_id
  condition          = local.policies.broker.condition
  condition_version  = local.policies.broker.condition_version
  principal_id       = azurerm_user_assigned_identity.broker[0].principal_id
  principal_type     = "ServicePrincipal"
}

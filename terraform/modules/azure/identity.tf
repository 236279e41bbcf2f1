# Permissions. Read access to private/ or write access to shards/ gives full control of the cluster, so brokers, operators and
# clients have separate permissions: a role with a condition on blob names.

locals {
  # With `identities`, the module creates no identities and assigns no roles.
  creates_identities = module.inputs.identities == null

  broker_identity = !local.creates_identities ? module.inputs.identities.broker : {
    id        = azurerm_user_assigned_identity.broker[0].id
    client_id = azurerm_user_assigned_identity.broker[0].client_id
  }

  containers_path = "${local.bucket.account_id}/blobServices/default/containers"
  container_id    = "${local.containers_path}/${local.bucket.container}"

  reader_role      = "Storage Blob Data Reader"
  contributor_role = "Storage Blob Data Contributor"

  blob_type          = "Microsoft.Storage/storageAccounts/blobServices/containers/blobs"
  read_write_actions = [for action in ["read", "write", "delete"] : "${local.blob_type}/${action}"]

  # Brokers have access to the whole container, which holds one cluster. No other role has access to logs/.
  access = {
    broker     = { role = one(azurerm_role_definition.broker[*].name), folders = [] }
    operator   = { role = local.reader_role, folders = ["public/", "admin/"] }
    client     = { role = local.reader_role, folders = ["public/"] }
    monitoring = { role = local.reader_role, folders = ["public/", "admin/metrics.token"] }
    copy       = { role = local.reader_role, folders = ["shards/", "private/points/", "private/backup/", "public/ca.pem"] }
  }

  # Parts of the conditions, in Azure's syntax. Azure treats a list request as a read with the suboperation Blob.List.
  is_not_blob_request = join(" AND ", [
    "!(ActionMatches{'${local.blob_type}/read'} AND NOT SubOperationMatches{'Blob.List'})",
    "!(ActionMatches{'${local.blob_type}/write'})",
    "!(ActionMatches{'${local.blob_type}/delete'})",
  ])
  is_not_list_request = "!(ActionMatches{'${local.blob_type}/read'} AND SubOperationMatches{'Blob.List'})"

  blob_is_in_folders = {
    for role, access in local.access : role => join(" OR ", [
      for folder in access.folders : "@Resource[${local.blob_type}:path] StringStartsWith '${local.prefix}/${folder}'"
    ])
  }
  list_is_in_folders = {
    for role, access in local.access : role => join(" OR ", [
      for folder in access.folders : "@Request[${local.blob_type}:prefix] StringStartsWith '${local.prefix}/${folder}'"
    ])
  }

  # A request for a blob must name a blob in the role's folders, and a list request must have a prefix in them.
  conditions = {
    for role, access in local.access : role => length(access.folders) == 0 ? null : join(" AND ", [
      "((${local.is_not_blob_request}) OR (${local.blob_is_in_folders[role]}))",
      "((${local.is_not_list_request}) OR (${local.list_is_in_folders[role]}))",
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
  count = local.creates_identities ? 1 : 0

  name                = "${var.name}-broker"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  tags                = var.tags
}

# Azure's built-in role for writing blobs also allows deleting the whole container, which no condition can prevent.
resource "azurerm_role_definition" "broker" {
  count = local.creates_identities ? 1 : 0

  name        = "Lockgate broker of ${local.account_name}/${var.name}"
  description = "Reads, writes and deletes objects"
  scope       = regex("^/subscriptions/[^/]+/resourceGroups/[^/]+", local.bucket.account_id)

  permissions {
    data_actions = local.read_write_actions
  }
}

resource "azurerm_role_assignment" "broker" {
  count = local.creates_identities ? 1 : 0

  scope              = local.policies.broker.scope
  role_definition_id = azurerm_role_definition.broker[0].role_definition_resource_id
  condition          = local.policies.broker.condition
  condition_version  = local.policies.broker.condition_version
  principal_id       = azurerm_user_assigned_identity.broker[0].principal_id
  principal_type     = "ServicePrincipal"
}

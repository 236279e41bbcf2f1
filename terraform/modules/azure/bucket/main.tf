# Bucket for one cluster: a container in its own storage account, private, and with old versions of blobs.

locals {
  allows_all_networks = contains(var.operator_cidrs, "0.0.0.0/0")

  # The account's firewall accepts only public networks. Operators in private networks connect through the private endpoint.
  private_cidr_pattern = "^(10|192\\.168|172\\.(1[6-9]|2[0-9]|3[01]))\\."
  public_cidrs         = [for cidr in var.operator_cidrs : cidr if !can(regex(local.private_cidr_pattern, cidr))]

  # A network must have at least four addresses, so a /31 or /32 becomes single addresses without a mask.
  ip_rules = distinct(flatten([
    for cidr in local.public_cidrs : endswith(cidr, "/31") ? [cidrhost(cidr, 0), cidrhost(cidr, 1)] : [trimsuffix(cidr, "/32")]
  ]))
}

resource "azurerm_storage_account" "this" {
  #checkov:skip=CKV_AZURE_35:Access is denied unless `operator_cidrs` names all networks, and everybody needs a role.
  #checkov:skip=CKV_AZURE_206:Data is copied to three zones. A copy in another region would lack the latest writes, so no cluster could use it.
  #checkov:skip=CKV_AZURE_43:The caller chooses the name, which is validated there.
  #checkov:skip=CKV_AZURE_33:Queues are not used.
  #checkov:skip=CKV2_AZURE_33:The cluster's module creates the private endpoint in the brokers' network.
  #checkov:skip=CKV2_AZURE_1:Roles control read access, independent of the encryption key. A key in a vault would be another way to lose all data.
  name                     = var.name
  resource_group_name      = module.inputs.resource_group.name
  location                 = module.inputs.resource_group.location
  account_kind             = var.premium ? "BlockBlobStorage" : "StorageV2"
  account_tier             = var.premium ? "Premium" : "Standard"
  account_replication_type = var.zone_redundant ? "ZRS" : "LRS"
  tags                     = var.tags

  # Only identities in Entra ID have access. Otherwise administrators of the account could read everything with its keys.
  shared_access_key_enabled       = false
  default_to_oauth_authentication = true
  local_user_enabled              = false

  https_traffic_only_enabled        = true
  min_tls_version                   = "TLS1_2"
  infrastructure_encryption_enabled = true

  public_network_access_enabled    = length(local.ip_rules) > 0
  allow_nested_items_to_be_public  = false
  cross_tenant_replication_enabled = false

  dynamic "identity" {
    for_each = module.inputs.key[*]

    content {
      type         = "UserAssigned"
      identity_ids = [identity.value.identity_id]
    }
  }

  dynamic "customer_managed_key" {
    for_each = module.inputs.key[*]

    content {
      key_vault_key_id          = customer_managed_key.value.id
      user_assigned_identity_id = customer_managed_key.value.identity_id
    }
  }

  network_rules {
    default_action = local.allows_all_networks ? "Allow" : "Deny"
    # Azure applies the lifecycle rules below as a trusted service. Trusted services still need a role to access data.
    bypass   = ["AzureServices"]
    ip_rules = local.allows_all_networks ? [] : local.ip_rules
  }

  # Deleted and overwritten blobs become old versions, which are then soft-deleted and can be restored for `version_retention_days`.
  blob_properties {
    versioning_enabled = true

    delete_retention_policy {
      days = var.version_retention_days
    }

    container_delete_retention_policy {
      days = max(7, var.version_retention_days)
    }
  }

  lifecycle {
    # Terraform can change this only by replacing the account, which would delete all records.
    ignore_changes = [account_replication_type]
  }
}

resource "azurerm_storage_container" "this" {
  #checkov:skip=CKV2_AZURE_21:Logs would cost more than the bucket, because it receives requests continuously. Azure Monitor can store them.
  name                  = "lockgate"
  storage_account_id    = azurerm_storage_account.this.id
  container_access_type = "private"
}

# The rule must never delete current objects: brokers delete unused objects themselves, and some small objects fence earlier
# owners of shards.
resource "azurerm_storage_management_policy" "this" {
  storage_account_id = azurerm_storage_account.this.id

  rule {
    name    = "old-versions"
    enabled = true

    filters {
      blob_types = ["blockBlob"]
    }

    actions {
      # Azure counts the age of a version from its creation, not from when it was replaced. So this rule only moves versions to
      # soft deletion, which counts from that moment. Azure deletes unfinished uploads itself.
      version {
        delete_after_days_since_creation = 1
      }
    }
  }
}

module "lock" {
  source = "../lock"

  name           = "${var.name}-bucket-lock"
  resource_group = module.inputs.resource_group
  locked         = var.deletion_protection && var.management_lock
  tags           = var.tags

  depends_on = [azurerm_storage_container.this, azurerm_storage_management_policy.this, terraform_data.same_account]
}

locals {
  protected_id = var.restored_id == null ? azurerm_storage_account.this.id : var.restored_id
}

# Refuses the deletion as long as the module's block exists, because Azure would delete the account with all its content. Nothing
# depends on this resource, so Terraform destroys it first, also when the account would be replaced.
resource "terraform_data" "protection" {
  input            = var.deletion_protection
  triggers_replace = local.protected_id

  provisioner "local-exec" {
    when    = destroy
    command = self.input ? "echo The bucket is protected. Set deletion_protection = false and apply that first. && exit 1" : "exit 0"
  }

  depends_on = [module.known_keys, module.lock]
}

# Remembers whether the account was to be created again since the protection began. A change of deletion_protection resets both times,
# and an account whose id the plan does not know changes only the second.
resource "terraform_data" "account_times" {
  for_each = toset(["protected", "created"])

  input            = plantimestamp()
  triggers_replace = [var.deletion_protection, each.key == "created" ? local.protected_id : null]

  lifecycle {
    ignore_changes = [input]
  }
}

# Azure can recover a deleted account only until its name is used again, so the plan has to fail, not the apply.
resource "terraform_data" "same_account" {
  lifecycle {
    precondition {
      # `try` covers the refresh of a state that has no instances yet.
      condition     = !var.deletion_protection || try(terraform_data.account_times["protected"].input == terraform_data.account_times["created"].input, true)
      error_message = "The bucket is protected: this plan would create the storage account ${var.name} again. If it was deleted, that ends the chance to recover its records: see \"A lost storage account on Azure\" in docs/cloud-backups.md."
    }
  }
}

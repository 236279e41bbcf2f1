# The broker's package, in a container of its own: brokers install it as root, so they may read there, but not write.

locals {
  # The account of an existing bucket may also have those of other clusters.
  package_container = var.bucket == null ? "packages" : "${var.bucket.container}-packages"
  package_roles     = var.package != null && var.identities == null ? 1 : 0
  package_policies  = [for path in var.package[*] : { scope = "${local.containers}/${local.package_container}", role = local.reader }]

  package_sha256 = var.package == null ? null : filesha256(var.package)

  # A request to the storage account with a token of the machine's identity. curl reads the token from its input, because arguments
  # of processes are visible to all users.
  # Each kind of machine fills in CLIENT_ID, because some identities are created in submodules.
  request = templatefile("${path.module}/templates/request.sh.tftpl", {
    resource  = urlencode("https://storage.azure.com/")
    client_id = "CLIENT_ID"
  })

  download = var.package == null ? null : join(" ", [
    trimspace(local.request),
    "--output \"$1\" '${local.account_url}/${azurerm_storage_container.packages[0].name}/${local.package_name}'",
  ])

  package = var.package == null ? null : {
    sha256   = local.package_sha256
    file     = basename(var.package)
    download = replace(local.download, "CLIENT_ID", local.identity.client_id)
  }
  package_name = var.package == null ? null : "${var.name}/${local.package_sha256}.${reverse(split(".", var.package))[0]}"
}

resource "azurerm_storage_container" "packages" {
  #checkov:skip=CKV2_AZURE_21:Only Terraform writes there, and brokers read only at their first start.
  count = var.package == null ? 0 : 1

  name                  = local.package_container
  storage_account_id    = local.bucket.account_id
  container_access_type = "private"
}

resource "azurerm_role_assignment" "packages" {
  count = local.package_roles

  scope                = azurerm_storage_container.packages[0].id
  role_definition_name = local.reader
  principal_id         = azurerm_user_assigned_identity.broker[0].principal_id
  principal_type       = "ServicePrincipal"
}

# The restore of a lost account assigns the role again, and a colleague may run it.
resource "terraform_data" "creator" {
  input = data.azurerm_client_config.this.object_id

  lifecycle {
    ignore_changes = [input]
  }
}

# The identity that creates the cluster stores the package.
resource "azurerm_role_assignment" "upload" {
  count = local.package_roles

  scope                = azurerm_storage_container.packages[0].id
  role_definition_name = local.contributor
  principal_id         = terraform_data.creator.input

  lifecycle {
    # In a state of an earlier release, `creator` is whoever has updated the module.
    ignore_changes = [principal_id]
  }
}

resource "azurerm_role_assignment" "uploaders" {
  # Azure refuses a second assignment to the identity that has created the cluster.
  for_each = local.package_roles == 0 || length(var.package_uploaders) == 0 ? toset([]) : setsubtract(
    [for id in var.package_uploaders : lower(id)], azurerm_role_assignment.upload[*].principal_id
  )

  scope                = azurerm_role_assignment.upload[0].scope
  role_definition_name = azurerm_role_assignment.upload[0].role_definition_name
  principal_id         = each.key
}

# Azure activates a role minutes after its assignment, and the provider does not repeat a refused upload. Brokers do not wait for
# this: their machines start meanwhile.
resource "terraform_data" "upload_role" {
  count = local.package_roles

  triggers_replace = azurerm_role_assignment.upload[0].id

  provisioner "local-exec" {
    # The second command is for Windows.
    command = "sleep 300 || ping -n 301 127.0.0.1"
  }
}

resource "azurerm_storage_blob" "package" {
  for_each = var.package == null ? {} : { (local.package_sha256) = var.package }

  name                 = local.package_name
  storage_container_id = azurerm_storage_container.packages[0].id
  type                 = "Block"
  source               = each.value
  content_md5          = filemd5(each.value)

  lifecycle {
    # The last package stays until everything that depends on this one is updated, such as a lockgate_rollout.
    create_before_destroy = true
    # The name changes with the content, and the path may differ between operators.
    ignore_changes = [source]
  }

  # Terraform may run in the network, where the account has another address.
  depends_on = [terraform_data.upload_role, azurerm_private_endpoint.bucket, azurerm_resource_group_template_deployment.bucket_dns]
}

# The last package is deleted only when the scale set no longer refers to it: this resource depends on both.
resource "terraform_data" "package" {
  count      = var.package == null ? 0 : 1
  input      = [for blob in azurerm_storage_blob.package : blob.name]
  depends_on = [azurerm_linux_virtual_machine_scale_set.this]
}

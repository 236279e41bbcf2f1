# A machine that forwards SSH connections to the brokers of one cluster.

locals {
  creates_identity = var.identities == null
  identity = !local.creates_identity ? var.identities.jump_host : {
    id        = azurerm_user_assigned_identity.this[0].id
    client_id = azurerm_user_assigned_identity.this[0].client_id
  }

  creates_security_group = var.security_groups == null
  security_group_id      = local.creates_security_group ? azurerm_network_security_group.this[0].id : var.security_groups.jump_host

  # Rules belong to the resource group of their security group, whose id is /subscriptions/ID/resourceGroups/NAME/...
  rules_resource_group = local.creates_security_group ? var.resource_group.name : split("/", local.security_group_id)[4]

  name = "${var.name}-jump"

  # The machine publishes its SSH host key in this blob, so that clients can verify it. It may write no other blob.
  host_key_blob = "${coalesce(var.prefix, var.name)}/public/jump_host.pub"
  blob_type     = "Microsoft.Storage/storageAccounts/blobServices/containers/blobs"
  condition     = "((!(ActionMatches{'${local.blob_type}/write'})) OR (@Resource[${local.blob_type}:path] StringEquals '${local.host_key_blob}'))"

  ports = [for port in var.targets.ports : tostring(port)]

  basic_rules = {
    from-clients     = { priority = 100, direction = "Inbound", ports = ["22"], from = var.cidrs, to = null, group = null }
    to-brokers       = { priority = 100, direction = "Outbound", ports = local.ports, from = [], to = null, group = var.targets.group_id }
    to-load-balancer = { priority = 110, direction = "Outbound", ports = local.ports, from = [], to = var.targets.load_balancer, group = null }
    to-bucket        = { priority = 120, direction = "Outbound", ports = ["443"], from = [], to = var.bucket.network, group = null }
    to-names         = { priority = 130, direction = "Outbound", ports = ["53"], from = [], to = "VirtualNetwork", group = null }
    # Debian's image installs security updates every day, from mirrors without fixed addresses. sshd forwards to neither port.
    to-updates = { priority = 140, direction = "Outbound", ports = ["80", "443"], from = [], to = "Internet", group = null }
  }

  dashboards_rule = var.dashboards == null ? {} : {
    to-dashboards = { priority = 150, direction = "Outbound", ports = [tostring(var.dashboards.port)], from = [], to = null, group = var.dashboards.group_id }
  }

  rules = merge(local.basic_rules, local.dashboards_rule)
}

module "user_data" {
  source = "../../user-data/jump-host"

  ssh_keys = var.ssh_keys
  ports    = concat(var.targets.ports, var.dashboards[*].port)
  publish = join(" ", [
    replace(trimspace(var.request), "CLIENT_ID", local.identity.client_id),
    "--header 'x-ms-blob-type: BlockBlob' --upload-file \"$1\" '${var.bucket.url}/${local.host_key_blob}'",
  ])
}

resource "azurerm_user_assigned_identity" "this" {
  count = local.creates_identity ? 1 : 0

  name                = local.name
  resource_group_name = var.resource_group.name
  location            = var.resource_group.location
  tags                = var.tags
}

resource "azurerm_role_definition" "this" {
  count = local.creates_identity ? 1 : 0

  name        = "Lockgate jump host of ${var.bucket.account}/${var.name}"
  description = "Writes objects"
  scope       = regex("^/subscriptions/[^/]+/resourceGroups/[^/]+", var.bucket.container_id)

  permissions {
    data_actions = ["${local.blob_type}/write"]
  }
}

resource "azurerm_role_assignment" "this" {
  count = local.creates_identity ? 1 : 0

  scope              = var.bucket.container_id
  role_definition_id = azurerm_role_definition.this[0].role_definition_resource_id
  condition          = local.condition
  condition_version  = "2.0"
  principal_id       = azurerm_user_assigned_identity.this[0].principal_id
  principal_type     = "ServicePrincipal"
}

resource "azurerm_network_security_group" "this" {
  count = local.creates_security_group ? 1 : 0

  name                = local.name
  resource_group_name = var.resource_group.name
  location            = var.resource_group.location
  tags                = var.tags

  # When `security_groups` is set later, the machines have to move to that group before Terraform deletes the module's group.
  lifecycle {
    create_before_destroy = true
  }
}

resource "azurerm_network_security_rule" "this" {
  for_each = local.rules

  name                                       = each.key
  resource_group_name                        = local.rules_resource_group
  network_security_group_name                = basename(local.security_group_id)
  priority                                   = each.value.priority
  direction                                  = each.value.direction
  access                                     = "Allow"
  protocol                                   = each.key == "to-names" ? "*" : "Tcp"
  source_port_range                          = "*"
  source_address_prefix                      = length(each.value.from) > 1 ? null : try(each.value.from[0], "*")
  source_address_prefixes                    = length(each.value.from) > 1 ? each.value.from : null
  destination_port_ranges                    = each.value.ports
  destination_address_prefix                 = each.value.group == null ? coalesce(each.value.to, "*") : null
  destination_application_security_group_ids = each.value.group == null ? null : [each.value.group]
}

resource "azurerm_network_security_rule" "rest" {
  for_each = toset(["Inbound", "Outbound"])

  name                        = "rest-${lower(each.key)}"
  resource_group_name         = local.rules_resource_group
  network_security_group_name = basename(local.security_group_id)
  priority                    = 4096
  direction                   = each.key
  access                      = "Deny"
  protocol                    = "*"
  source_port_range           = "*"
  source_address_prefix       = "*"
  destination_port_range      = "*"
  destination_address_prefix  = "*"
}

resource "azurerm_application_security_group" "this" {
  name                = local.name
  resource_group_name = var.resource_group.name
  location            = var.resource_group.location
  tags                = var.tags
}

# The address stays the same when the machine is replaced.
resource "azurerm_public_ip" "this" {
  name                = local.name
  resource_group_name = var.resource_group.name
  location            = var.resource_group.location
  allocation_method   = "Static"
  sku                 = "Standard"
  zones               = var.zone_redundant ? ["1", "2", "3"] : null
  tags                = var.tags
}

resource "azurerm_network_interface" "this" {
  #checkov:skip=CKV_AZURE_119:The machine is there to be reached from other networks.
  name                = local.name
  resource_group_name = var.resource_group.name
  location            = var.resource_group.location
  tags                = var.tags

  ip_configuration {
    name                          = "jump"
    subnet_id                     = var.subnet_id
    private_ip_address_allocation = "Dynamic"
    public_ip_address_id          = azurerm_public_ip.this.id
  }
}

resource "azurerm_network_interface_security_group_association" "this" {
  network_interface_id      = azurerm_network_interface.this.id
  network_security_group_id = local.security_group_id
}

resource "azurerm_network_interface_application_security_group_association" "this" {
  network_interface_id          = azurerm_network_interface.this.id
  application_security_group_id = azurerm_application_security_group.this.id
}

resource "azurerm_linux_virtual_machine" "this" {
  name                            = local.name
  resource_group_name             = var.resource_group.name
  location                        = var.resource_group.location
  size                            = var.machine_type
  custom_data                     = base64encode(module.user_data.user_data)
  network_interface_ids           = [azurerm_network_interface.this.id]
  admin_username                  = var.administrator
  disable_password_authentication = true
  encryption_at_host_enabled      = var.encryption_at_host
  allow_extension_operations      = false
  tags                            = var.tags

  # The machine gets the version of the image that is the newest when it is created.
  source_image_reference {
    publisher = var.image.publisher
    offer     = var.image.offer
    sku       = var.image.sku
    version   = var.image.version
  }

  admin_ssh_key {
    username   = var.administrator
    public_key = var.unused_ssh_key
  }

  identity {
    type         = "UserAssigned"
    identity_ids = [local.identity.id]
  }

  os_disk {
    disk_encryption_set_id = var.disk_key
    caching                = "ReadWrite"
    storage_account_type   = "StandardSSD_LRS"
  }

  boot_diagnostics {}

  depends_on = [
    azurerm_network_interface_security_group_association.this,
    azurerm_network_interface_application_security_group_association.this,
    azurerm_network_security_rule.this,
    azurerm_network_security_rule.rest,
    azurerm_role_assignment.this,
  ]
}

# An optional second bucket, and a machine with its own identity that copies restore points there.

locals {
  has_backup            = module.inputs.backup != null
  creates_backup_bucket = local.has_backup ? module.inputs.backup.bucket == null : false
  # The module then also assigns the backup's roles.
  creates_backup_identity = local.has_backup && local.creates_identities

  # Unlike the id of a new account, this name is known during the plan.
  backup_account_name = local.has_backup && !local.creates_backup_bucket ? lower(basename(module.inputs.backup.bucket.account_id)) : "backup${substr(sha256(local.cluster_path), 0, 18)}"

  backup_bucket       = !local.has_backup ? null : (local.creates_backup_bucket ? module.backup_bucket[0].bucket : module.inputs.backup.bucket)
  backup_url          = local.has_backup ? "az://${basename(local.backup_bucket.account_id)}/${local.backup_bucket.container}/${var.name}.backup" : null
  backup_container_id = local.has_backup ? "${local.backup_bucket.account_id}/blobServices/default/containers/${local.backup_bucket.container}" : null

  new_backup_identity = one([for identity in azurerm_user_assigned_identity.backup : { id = identity.id, client_id = identity.client_id }])
  backup_identity     = local.has_backup && !local.creates_identities ? module.inputs.identities.backup : local.new_backup_identity

  backup_machine_type = local.has_backup ? coalesce(module.inputs.backup.machine_type, var.machine_type) : null
  backup_is_arm       = can(regex(local.arm_type_pattern, local.backup_machine_type))

  # Python's arguments for the server that answers the load balancer's probes. With a Private Link service, all probes begin with a
  # PROXY header, which only probe.py understands.
  probe_server = local.has_private_link_service ? "-c '${replace(file("${path.module}/probe.py"), "\r", "")}'" : "-m http.server --directory probe"

  backup_readers = toset(local.creates_backup_identity ? [for id in var.backup_readers : lower(id)] : [])
}

module "backup_bucket" {
  source = "./bucket"
  count  = local.creates_backup_bucket ? 1 : 0

  name                   = local.backup_account_name
  resource_group         = { name = local.resource_group.name, location = coalesce(module.inputs.backup.region, local.resource_group.location) }
  zone_redundant         = module.inputs.backup.region == null && length(var.zones) > 1
  key                    = module.inputs.bucket_key
  operator_cidrs         = concat(var.operator_cidrs, try(module.inputs.jump_host.cidrs, []))
  deletion_protection    = var.deletion_protection
  management_lock        = var.management_lock
  version_retention_days = var.version_retention_days
  tags                   = var.tags
}

module "backup_user_data" {
  source = "../user-data/backup"
  count  = local.has_backup ? 1 : 0

  cluster_url = local.cluster_url
  backup_url  = local.backup_url
  backup      = module.inputs.backup
  settings    = var.settings
  package     = var.package == null ? null : { sha256 = local.package_sha256, download = replace(local.package_download, "CLIENT_ID", local.backup_identity.client_id) }

  # The load balancer probes for a file that exists only while the backup is fresh. A custom metric would need internet access, and
  # would raise no alarm when it is missing.
  report = "if [ \"$1\" -le \"$max_age\" ]; then touch probe/fresh; else rm -f probe/fresh; fi"
  before = [
    "# Another image_refresh replaces the machine: ${jsonencode(var.image_refresh)}",
    "export AZURE_CLIENT_ID=${local.backup_identity.client_id}",
    "mkdir -p probe",
    "python3 ${local.probe_server} ${local.ports.operations} 2>/dev/null &",
  ]
}

resource "azurerm_user_assigned_identity" "backup" {
  count = local.creates_backup_identity ? 1 : 0

  name                = "${var.name}-backup"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  tags                = var.tags
}

resource "azurerm_role_definition" "backup" {
  count = local.creates_backup_identity ? 1 : 0

  name  = "Lockgate backup in ${basename(local.backup_bucket.account_id)}/${var.name}"
  scope = regex("^/subscriptions/[^/]+/resourceGroups/[^/]+", local.backup_bucket.account_id)

  permissions {
    data_actions = local.read_write_actions
  }
}

resource "azurerm_role_assignment" "backup" {
  for_each = !local.creates_backup_identity ? {} : merge(
    { source = local.container_id, target = local.backup_container_id },
    { for container in azurerm_storage_container.packages : "packages" => container.id },
  )

  scope                = each.value
  role_definition_id   = each.key == "target" ? azurerm_role_definition.backup[0].role_definition_resource_id : null
  role_definition_name = each.key == "target" ? null : local.reader_role
  condition            = each.key == "source" ? local.conditions.copy : null
  condition_version    = each.key == "source" ? "2.0" : null
  principal_id         = azurerm_user_assigned_identity.backup[0].principal_id
  principal_type       = "ServicePrincipal"
}

resource "azurerm_role_assignment" "backup_readers" {
  for_each = local.backup_readers

  scope                = local.backup_container_id
  role_definition_name = local.reader_role
  principal_id         = each.key
}

resource "azurerm_lb_backend_address_pool" "backup" {
  count = local.has_backup ? 1 : 0

  name            = "backup"
  loadbalancer_id = azurerm_lb.this.id
}

resource "azurerm_lb_probe" "backup" {
  count = local.has_backup ? 1 : 0

  name            = "backup"
  loadbalancer_id = azurerm_lb.this.id
  protocol        = "Http"
  port            = local.ports.operations
  request_path    = "/fresh"
}

# Azure runs only probes that a rule uses.
resource "azurerm_lb_rule" "backup" {
  count = local.has_backup ? 1 : 0

  name                           = "backup"
  loadbalancer_id                = azurerm_lb.this.id
  frontend_ip_configuration_name = azurerm_lb.this.frontend_ip_configuration[0].name
  backend_address_pool_ids       = azurerm_lb_backend_address_pool.backup[*].id
  probe_id                       = azurerm_lb_probe.backup[0].id
  protocol                       = "Tcp"
  frontend_port                  = local.ports.health
  backend_port                   = local.ports.operations
}

resource "azurerm_network_interface" "backup" {
  count = local.has_backup ? 1 : 0

  name                = "${var.name}-backup"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  tags                = var.tags

  ip_configuration {
    name                          = "backup"
    subnet_id                     = local.fixed.subnet_id
    private_ip_address_allocation = "Dynamic"
  }
}

# The machine shares the brokers' network security group, whose rules allow the probe and the buckets. It is not in their application
# security group.
resource "azurerm_network_interface_security_group_association" "backup" {
  count = local.has_backup ? 1 : 0

  network_interface_id      = azurerm_network_interface.backup[0].id
  network_security_group_id = local.security_group_id
}

resource "azurerm_network_interface_backend_address_pool_association" "backup" {
  count = local.has_backup ? 1 : 0

  network_interface_id    = azurerm_network_interface_security_group_association.backup[0].network_interface_id
  ip_configuration_name   = "backup"
  backend_address_pool_id = azurerm_lb_backend_address_pool.backup[0].id
}

resource "azurerm_linux_virtual_machine" "backup" {
  count = local.has_backup ? 1 : 0

  name                       = "${var.name}-backup"
  resource_group_name        = local.resource_group.name
  location                   = local.resource_group.location
  size                       = local.backup_machine_type
  source_image_id            = var.image
  custom_data                = base64encode(module.backup_user_data[0].user_data)
  network_interface_ids      = azurerm_network_interface_backend_address_pool_association.backup[*].network_interface_id
  admin_username             = local.administrator
  encryption_at_host_enabled = var.encryption_at_host
  secure_boot_enabled        = var.trusted_launch
  vtpm_enabled               = var.trusted_launch
  allow_extension_operations = false
  tags                       = var.tags

  dynamic "source_image_reference" {
    for_each = var.image == null ? [local.stock_sku] : []

    content {
      publisher = local.stock_image.publisher
      offer     = local.stock_image.offer
      sku       = source_image_reference.value
      version   = local.stock_image.version
    }
  }

  admin_ssh_key {
    username   = local.administrator
    public_key = local.unused_ssh_key
  }

  identity {
    type         = "UserAssigned"
    identity_ids = [local.backup_identity.id]
  }

  os_disk {
    disk_encryption_set_id = local.disk_key
    caching                = "ReadWrite"
    storage_account_type   = "StandardSSD_LRS"
  }

  boot_diagnostics {}

  lifecycle {
    precondition {
      condition     = local.backup_is_arm == local.is_arm
      error_message = "backup.machine_type needs the architecture of machine_type."
    }
  }

  depends_on = [azurerm_lb_rule.backup, azurerm_role_assignment.backup]
}

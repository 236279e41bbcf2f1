# An optional second bucket, and a machine with its own identity that copies restore points there.

locals {
  backups             = var.backup == null ? 0 : 1
  backup_buckets      = length([for backup in var.backup[*] : true if backup.bucket == null])
  backup_bucket       = var.backup == null ? null : var.backup.bucket == null ? module.backup_bucket[0].bucket : var.backup.bucket
  backup_url          = var.backup == null ? null : "az://${basename(local.backup_bucket.account_id)}/${local.backup_bucket.container}/${var.name}.backup"
  backup_container_id = var.backup == null ? null : "${local.backup_bucket.account_id}/blobServices/default/containers/${local.backup_bucket.container}"
  copier              = var.backup == null || var.identities == null ? one([for made in azurerm_user_assigned_identity.backup : { id = made.id, client_id = made.client_id }]) : var.identities.backup

  # With a Private Link service, all probes of the load balancer begin with a PROXY header.
  probe_server = length(local.nat_cidrs) == 0 ? "-m http.server --directory probe" : "-c '${replace(file("${path.module}/probe.py"), "\r", "")}'"

  backup_readers = toset(var.backup == null || var.identities != null ? [] : [for id in var.backup_readers : lower(id)])
}

check "backup_endpoint" {
  assert {
    condition     = var.private_endpoint || length(module.backup_bucket) == 0 || contains(var.operator_cidrs, "0.0.0.0/0")
    error_message = "With private_endpoint = false, the backup machine cannot reach the storage account that the module creates for it. Create a private endpoint for the account in the output backup_url, or set backup.bucket to one that the subnet reaches."
  }
}

module "backup_bucket" {
  source = "./bucket"
  count  = local.backup_buckets

  name                   = "backup${substr(sha256(local.cluster_path), 0, 18)}"
  resource_group         = { name = local.resource_group.name, location = coalesce(var.backup.region, local.resource_group.location) }
  zone_redundant         = var.backup.region == null && length(var.zones) > 1
  key                    = var.bucket_key
  operator_cidrs         = concat(var.operator_cidrs, try(var.jump_host.cidrs, []))
  deletion_protection    = var.deletion_protection
  management_lock        = var.management_lock
  version_retention_days = var.version_retention_days
  tags                   = var.tags
}

module "backup_user_data" {
  source = "../user-data/backup"
  count  = local.backups

  cluster_url = local.cluster_url
  backup_url  = local.backup_url
  backup      = var.backup
  settings    = var.settings
  package     = var.package == null ? null : { sha256 = local.package_sha256, download = replace(local.download, "CLIENT_ID", local.copier.client_id) }

  # A custom metric needs internet access, and raises no alarm when it is missing. So the load balancer probes for a file.
  report = "if [ \"$1\" -le \"$max_age\" ]; then touch probe/fresh; else rm -f probe/fresh; fi"
  before = [
    "# Another image_refresh replaces the machine: ${jsonencode(var.image_refresh)}",
    "export AZURE_CLIENT_ID=${local.copier.client_id}",
    "mkdir -p probe",
    "python3 ${local.probe_server} ${local.ports.operations} 2>/dev/null &",
  ]
}

resource "azurerm_user_assigned_identity" "backup" {
  count = var.identities == null ? local.backups : 0

  name                = "${var.name}-backup"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  tags                = var.tags
}

resource "azurerm_role_definition" "backup" {
  count = var.identities == null ? local.backups : 0

  name  = "Lockgate backup in ${basename(local.backup_bucket.account_id)}/${var.name}"
  scope = regex("^/subscriptions/[^/]+/resourceGroups/[^/]+", local.backup_bucket.account_id)

  permissions {
    data_actions = local.writes
  }
}

resource "azurerm_role_assignment" "backup" {
  for_each = var.backup == null || var.identities != null ? {} : merge(
    { source = local.container_id, target = local.backup_container_id },
    { for container in azurerm_storage_container.packages : "packages" => container.id },
  )

  scope                = each.value
  role_definition_id   = each.key == "target" ? azurerm_role_definition.backup[0].role_definition_resource_id : null
  role_definition_name = each.key == "target" ? null : local.reader
  condition            = each.key == "source" ? local.conditions.copy : null
  condition_version    = each.key == "source" ? "2.0" : null
  principal_id         = azurerm_user_assigned_identity.backup[0].principal_id
  principal_type       = "ServicePrincipal"
}

resource "azurerm_role_assignment" "backup_readers" {
  for_each = local.backup_readers

  scope                = local.backup_container_id
  role_definition_name = local.reader
  principal_id         = each.key
}

resource "azurerm_lb_backend_address_pool" "backup" {
  count = local.backups

  name            = "backup"
  loadbalancer_id = azurerm_lb.this.id
}

resource "azurerm_lb_probe" "backup" {
  count = local.backups

  name            = "backup"
  loadbalancer_id = azurerm_lb.this.id
  protocol        = "Http"
  port            = local.ports.operations
  request_path    = "/fresh"
}

# Azure runs only probes that a rule uses.
resource "azurerm_lb_rule" "backup" {
  count = local.backups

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
  count = local.backups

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

# These rules admit the probe and the buckets. The machine is not in the brokers' application security group.
resource "azurerm_network_interface_security_group_association" "backup" {
  count = local.backups

  network_interface_id      = azurerm_network_interface.backup[0].id
  network_security_group_id = local.group_id
}

resource "azurerm_network_interface_backend_address_pool_association" "backup" {
  count = local.backups

  network_interface_id    = azurerm_network_interface_security_group_association.backup[0].network_interface_id
  ip_configuration_name   = "backup"
  backend_address_pool_id = azurerm_lb_backend_address_pool.backup[0].id
}

resource "azurerm_linux_virtual_machine" "backup" {
  count = local.backups

  name                       = "${var.name}-backup"
  resource_group_name        = local.resource_group.name
  location                   = local.resource_group.location
  size                       = coalesce(var.backup.machine_type, var.machine_type)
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
    for_each = var.image == null ? [local.stock_skus[local.arm]] : []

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
    identity_ids = [local.copier.id]
  }

  os_disk {
    disk_encryption_set_id = local.disk_key
    caching                = "ReadWrite"
    storage_account_type   = "StandardSSD_LRS"
  }

  boot_diagnostics {}

  lifecycle {
    precondition {
      condition     = can(regex(local.arm_types, coalesce(var.backup.machine_type, var.machine_type))) == local.arm
      error_message = "backup.machine_type needs the architecture of machine_type."
    }
  }

  depends_on = [azurerm_lb_rule.backup, azurerm_role_assignment.backup]
}

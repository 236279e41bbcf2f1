# Keeps Terraform from deleting what this module depends on, also after the caller's block was renamed or removed.
#
# Terraform deletes a lock before the resource that it locks. So the lock is on an unused security group, whose rule Terraform has to
# delete before the lock. Azure refuses that, and Terraform then keeps everything that the rule depends on.

resource "azurerm_network_security_group" "this" {
  name                = var.name
  resource_group_name = var.resource_group.name
  location            = var.resource_group.location
  tags                = var.tags
}

resource "azurerm_management_lock" "this" {
  count = var.locked ? 1 : 0

  name       = "deletion_protection"
  scope      = azurerm_network_security_group.this.id
  lock_level = "CanNotDelete"
  notes      = "Keeps Terraform from deleting a Lockgate cluster or its records. To remove it, set deletion_protection = false and apply."
}

# The rule also exists while the lock is off, because Azure would refuse to delete both in one apply. Its name is a hint for users,
# since Azure's error message contains it.
resource "azurerm_network_security_rule" "this" {
  name                        = "restore-the-module-block-or-set-deletion_protection-to-false"
  resource_group_name         = var.resource_group.name
  network_security_group_name = azurerm_network_security_group.this.name
  priority                    = 4096
  direction                   = "Inbound"
  access                      = "Deny"
  protocol                    = "*"
  source_port_range           = "*"
  source_address_prefix       = "*"
  destination_port_range      = "*"
  destination_address_prefix  = "*"

  depends_on = [azurerm_management_lock.this]
}

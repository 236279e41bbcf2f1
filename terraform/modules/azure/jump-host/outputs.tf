output "address" {
  description = "Public address of the machine."
  value       = azurerm_public_ip.this.ip_address

  # Resources that connect through the machine have to be destroyed before the machine.
  depends_on = [azurerm_linux_virtual_machine.this]
}

output "group_id" {
  description = "Id of the machine's application security group, for rules that allow its connections."
  value       = azurerm_application_security_group.this.id
}

output "user_data" {
  description = "User data of the machine."
  value       = module.user_data.user_data
}

output "policy" {
  description = "Permission that the machine's identity needs."
  value       = { scope = var.bucket.container_id, data_actions = ["${local.blob_type}/write"], condition = local.condition }
}

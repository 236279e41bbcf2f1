output "resource_group" {
  description = "Name and region of the resource group."
  value       = { name = azurerm_resource_group.this.name, location = azurerm_resource_group.this.location }
}

output "bucket" {
  description = "Storage account and container."
  value       = module.bucket.bucket
}

output "network" {
  description = "Id, CIDR block and subnet of the network."
  value       = { id = azurerm_virtual_network.this.id, cidr = var.cidr, subnet_id = azurerm_subnet.this.id }
}

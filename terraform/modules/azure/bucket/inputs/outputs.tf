output "resource_group" {
  value = var.resource_group
}

output "key" {
  value = var.key
}

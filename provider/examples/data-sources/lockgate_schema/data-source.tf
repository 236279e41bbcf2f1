data "lockgate_schema" "orders" {
  subject = "orders-value"
}

output "schema_id" {
  description = "For producers with use.schema.id."
  value       = data.lockgate_schema.orders.schema_id
}

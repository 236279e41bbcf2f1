data "lockgate_subjects" "orders" {
  prefix = "orders-"
}

output "subjects" {
  value = data.lockgate_subjects.orders.names
}

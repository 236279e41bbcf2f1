resource "lockgate_schema" "orders" {
  subject       = "orders-value"
  compatibility = "FULL_TRANSITIVE"

  # Or from a file: file("${path.module}/order.avsc")
  schema = jsonencode({
    type = "record"
    name = "Order"
    fields = [
      { name = "id", type = "long" },
      { name = "note", type = ["null", "string"], default = null },
    ]
  })
}

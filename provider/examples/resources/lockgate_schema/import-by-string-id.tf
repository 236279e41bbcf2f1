import {
  to = lockgate_schema.orders
  id = "orders-value"
}

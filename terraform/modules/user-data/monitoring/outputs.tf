output "user_data" {
  description = "User data for cloud-init."
  value       = local.user_data

  precondition {
    condition     = !local.is_stock_image || length(local.exposed_fields) == 0
    error_message = local.exposed_message
  }

  # AWS accepts 16,384 bytes, and the other clouds more.
  precondition {
    condition     = !local.is_stock_image || local.user_data_bytes <= 16384
    error_message = "The monitoring machine's user data has more than 16,384 bytes. Shorten the receiver of alerts."
  }
}

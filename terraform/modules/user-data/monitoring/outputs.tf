output "user_data" {
  description = "User data for cloud-init."
  value       = local.user_data

  precondition {
    condition     = length(local.unknown_receiver_keys) == 0
    error_message = "Unknown keys in monitoring.receiver: ${join(", ", local.unknown_receiver_keys)}. It may have warnings, and lists such as slack_configs for: ${join(", ", local.receiver_kinds)}."
  }

  precondition {
    condition     = length(local.exposed_fields) == 0
    error_message = "The receiver of alerts contains a secret (${join(", ", local.exposed_fields)}). ${local.secret_advice} Then set the field that ends with _file, or `files` of a header, to /etc/prometheus/receiver.secret."
  }

  precondition {
    condition     = !local.has_exposed_webhook
    error_message = "The url of a webhook for alerts has a path, a query or a password, and so may be a secret. ${local.secret_advice} Then replace url by url_file = \"/etc/prometheus/receiver.secret\"."
  }

  precondition {
    condition     = !local.has_exposed_url
    error_message = "An api_url, proxy_url or token_url of the receiver of alerts has a password or a query, and so may contain a secret. ${local.secret_advice} Then refer to /etc/prometheus/receiver.secret in a field that ends with _file."
  }

  # AWS accepts 16,384 bytes, and the other clouds more.
  precondition {
    condition     = !local.is_stock_image || local.user_data_bytes <= 16384
    error_message = "The monitoring machine's user data has more than 16,384 bytes. Shorten the receiver of alerts."
  }
}

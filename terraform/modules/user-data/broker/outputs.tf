output "config" {
  description = "The broker's configuration file."
  value       = local.config
}

output "user_data" {
  description = "User data for cloud-init."
  value       = local.user_data

  # This estimate can fail during the first plan, when the exact size below is still unknown.
  precondition {
    condition     = local.caller_files_bytes <= var.limit.bytes - local.reserved_bytes
    error_message = local.too_large_message
  }

  precondition {
    condition     = local.final_bytes <= var.limit.bytes
    error_message = local.too_large_message
  }
}

output "base64" {
  description = "The user data in base64, compressed if it would not fit otherwise."
  value       = local.user_data_base64
}

output "revision" {
  description = "Checksum of the user data and of `machine`, which the brokers report."
  value       = local.revision
}

output "version" {
  description = "Version in the package's file name, or null."
  value       = try(regex("^lockgate[_-]([0-9]+\\.[0-9]+\\.[0-9]+)(?:-[0-9]+)?[_.][a-z0-9_]+\\.(?:deb|rpm)$", var.package.file)[0], null)
}

output "user_data" {
  description = "User data for cloud-init."
  value       = "#cloud-config\n${yamlencode(local.cloud_init)}"
}

output "max_age_seconds" {
  description = "Age of the newest copied restore point, in seconds, above which the alarm should fire."
  value       = local.max_age_seconds
}

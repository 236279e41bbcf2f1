# What the variable `monitoring` turns on: an email address for Google's alarms, and a machine with alerts and dashboards.

resource "google_monitoring_notification_channel" "email" {
  count = var.monitoring == null ? 0 : 1

  display_name = "Operators of ${var.name}"
  type         = "email"
  labels       = { email_address = module.presets.email }
  user_labels  = var.tags

  # Google refuses to delete a channel that an alarm still uses, and Terraform may delete it first.
  force_delete = true
}

output "dashboards" {
  description = "Command that forwards the dashboards to http://localhost:3000, or null."
  value       = module.cluster.dashboards == null ? null : replace(module.cluster.dashboards, "/^ssh /", fileexists("${path.module}/ssh_key") ? "ssh -i ssh_key " : "ssh ")
}

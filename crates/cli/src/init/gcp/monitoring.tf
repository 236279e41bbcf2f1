# What the variable `monitoring` turns on: an email address for Google's alarms, and a machine with alerts and dashboards.

locals {
  monitoring_options     = merge({ receiver = null, secret = null, machine_type = null, image = null }, var.monitoring)
  has_monitoring_machine = var.monitoring != null && !try(!var.monitoring.machine, false)

  monitoring_machine = local.has_monitoring_machine ? {
    image        = local.monitoring_options.image
    stock_image  = local.monitoring_options.image == null
    machine_type = coalesce(local.monitoring_options.machine_type, "{% if arm %}c4a-standard-1{% else %}e2-small{% endif %}")
    receiver     = local.monitoring_options.receiver
    secret       = local.monitoring_options.secret == null ? null : { id = local.monitoring_options.secret }
  } : null
}

resource "google_monitoring_notification_channel" "email" {
  count = var.monitoring == null ? 0 : 1

  display_name = "Operators of {{ name }}"
  type         = "email"
  labels       = { email_address = var.monitoring.email }

  # Google refuses to delete a channel that an alarm still uses, and Terraform may delete it first.
  force_delete = true
}

output "dashboards" {
  description = "Command that forwards the dashboards to http://localhost:3000, or null."
  value       = module.cluster.dashboards == null ? null : replace(module.cluster.dashboards, "/^ssh /", fileexists("${path.module}/ssh_key") ? "ssh -i ssh_key " : "ssh ")
}

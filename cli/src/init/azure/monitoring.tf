# What the variable `monitoring` turns on: a receiver of Azure's alarms, and a machine for alerts and dashboards.
resource "azurerm_monitor_action_group" "this" {
  count = var.monitoring == null ? 0 : 1

  name                = var.name
  short_name          = substr(var.name, 0, 12)
  resource_group_name = local.resource_group.name
  tags                = var.tags

  email_receiver {
    name                    = "operators"
    email_address           = module.presets.email
    use_common_alert_schema = true
  }
}

locals {
  # The machine needs the internet to install packages and send alerts. An existing network must provide that, such as by a NAT gateway.
  monitoring = module.presets.has_monitoring_machine ? merge(module.presets.monitoring, { public_address = var.network_id == null }) : null
}

output "dashboards" {
  description = "Command that forwards http://localhost:3000 to the dashboards."
  value       = try(replace(module.cluster.dashboards, "ssh -N", fileexists("${path.module}/ssh_key") ? "ssh -i ssh_key -N" : "ssh -N"), null)
}

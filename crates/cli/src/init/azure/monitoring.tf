# What the variable `monitoring` turns on: a receiver of Azure's alarms, and a machine for alerts and dashboards.
resource "azurerm_monitor_action_group" "this" {
  count = var.monitoring == null ? 0 : 1

  name                = "{{ name }}"
  short_name          = substr("{{ name }}", 0, 12)
  resource_group_name = local.resource_group.name

  email_receiver {
    name                    = "operators"
    email_address           = var.monitoring.email
    use_common_alert_schema = true
  }
}

locals {
  monitoring_options     = merge({ receiver = null, secret = null, machine_type = null, image = null }, var.monitoring)
  has_monitoring_machine = var.monitoring != null && !try(!var.monitoring.machine, false)

  monitoring = !local.has_monitoring_machine ? null : {
    image        = local.monitoring_options.image
    stock_image  = local.monitoring_options.image == null
    machine_type = coalesce(local.monitoring_options.machine_type, local.monitoring_options.image == null ? "{% if arm %}Standard_D2pls_v6{% else %}Standard_F1als_v7{% endif %}" : "Standard_D2as_v5")
    receiver     = local.monitoring_options.receiver
    secret       = local.monitoring_options.secret == null ? null : { resource_versionless_id = local.monitoring_options.secret }
    # The machine needs the internet to install packages and send alerts. An existing network must provide that, such as by a NAT gateway.
    public_address = var.network_id == null
  }
}

output "dashboards" {
  description = "Command that forwards http://localhost:3000 to the dashboards."
  value       = try(replace(module.cluster.dashboards, "ssh -N", fileexists("${path.module}/ssh_key") ? "ssh -i ssh_key -N" : "ssh -N"), null)
}

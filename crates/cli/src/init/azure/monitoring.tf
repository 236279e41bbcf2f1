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
  # There is no monitoring machine if var.monitoring is null or its `machine` is false.
  monitoring = !try(var.monitoring.machine, false) ? null : {
    image        = var.monitoring.image
    stock_image  = var.monitoring.image == null
    machine_type = coalesce(var.monitoring.machine_type, var.monitoring.image == null ? "{% if arm %}Standard_D2pls_v6{% else %}Standard_F1als_v7{% endif %}" : "Standard_D2as_v5")
    receiver     = var.monitoring.receiver
    secret       = var.monitoring.secret == null ? null : { resource_versionless_id = var.monitoring.secret }
    # The machine needs the internet to install packages and send alerts. An existing network must provide that, such as by a NAT gateway.
    public_address = var.network_id == null
  }
}

output "dashboards" {
  description = "Command that forwards http://localhost:3000 to the dashboards."
  value       = try(replace(module.cluster.dashboards, "ssh -N", fileexists("${path.module}/ssh_key") ? "ssh -i ssh_key -N" : "ssh -N"), null)
}

# Azure's alarms, which work without other machines, and an optional machine with Prometheus.

locals {
  has_stock_monitoring = var.monitoring != null && local.has_package ? var.monitoring.stock_image : false
  share_dashboards     = local.has_stock_monitoring && var.jump_host != null

  # With a stock image, the machine installs the brokers' package, so it needs the same processor architecture as they do.
  arm_equivalents = local.has_stock_monitoring && local.is_arm ? { Standard_B2als_v2 = "Standard_B2pls_v2" } : {}
  monitoring_type = var.monitoring == null ? null : lookup(local.arm_equivalents, var.monitoring.machine_type, var.monitoring.machine_type)

  broker_alarms = {
    machines = {
      description = "The machine of a broker is unavailable"
      scope       = azurerm_linux_virtual_machine_scale_set.this.id
      namespace   = "Microsoft.Compute/virtualMachineScaleSets"
      metric      = "VmAvailabilityMetric"
      dimension   = "VMName"
      threshold   = 0.5
    }
    ready = {
      description = "A broker is not ready"
      scope       = azurerm_lb.this.id
      namespace   = "Microsoft.Network/loadBalancers"
      metric      = "DipAvailability"
      dimension   = "BackendIPAddress"
      threshold   = 50
    }
  }

  backup_age_alarm = !local.has_backup ? {} : {
    backup = merge(local.broker_alarms.ready, { description = "The newest verified backup is too old" })
  }

  # The backup machine needs an alarm of its own, because the load balancer does not probe a stopped machine.
  backup_machine_alarm = {
    for machine in azurerm_linux_virtual_machine.backup : "backup-machine" => merge(local.broker_alarms.machines, {
      description = "The backup machine is unavailable"
      scope       = machine.id
      namespace   = "Microsoft.Compute/virtualMachines"
      dimension   = null
    })
  }
}

# Each alarm watches each machine separately, and fires when the problem lasts for most of 15 minutes.
resource "azurerm_monitor_metric_alert" "this" {
  for_each = merge(local.broker_alarms, local.backup_age_alarm, local.backup_machine_alarm)

  name                = "${var.name}-${each.key}"
  resource_group_name = local.resource_group.name
  description         = each.value.description
  scopes              = [each.value.scope]
  severity            = 1
  frequency           = "PT1M"
  window_size         = "PT15M"
  tags                = var.tags

  criteria {
    metric_namespace = each.value.namespace
    metric_name      = each.value.metric
    aggregation      = "Average"
    operator         = "LessThan"
    threshold        = each.value.threshold

    dynamic "dimension" {
      for_each = each.value.dimension[*]

      content {
        name     = dimension.value
        operator = "Include"
        values   = ["*"]
      }
    }

    # The backup's probe and the brokers' probes share one metric. The frontend port tells them apart.
    dynamic "dimension" {
      for_each = contains(["ready", "backup"], each.key) ? azurerm_lb_rule.backup[*].frontend_port : []

      content {
        name     = "FrontendPort"
        operator = each.key == "backup" ? "Include" : "Exclude"
        values   = [dimension.value]
      }
    }
  }

  dynamic "action" {
    for_each = var.alarm_receivers

    content {
      action_group_id = action.value
    }
  }
}

# A machine that is stopped through Azure's portal or API has no availability metric, and a missing metric raises no alarm.
resource "azurerm_monitor_activity_log_alert" "backup" {
  for_each = local.has_backup ? { deallocated = "deallocate/action", stopped = "powerOff/action" } : {}

  name                = "${var.name}-backup-${each.key}"
  resource_group_name = local.resource_group.name
  location            = "global"
  description         = "The backup machine was ${each.key}"
  scopes              = azurerm_linux_virtual_machine.backup[*].id
  tags                = var.tags

  criteria {
    category       = "Administrative"
    operation_name = "Microsoft.Compute/virtualMachines/${each.value}"
    status         = "Succeeded"
  }

  dynamic "action" {
    for_each = var.alarm_receivers

    content {
      action_group_id = action.value
    }
  }
}

module "monitoring" {
  source = "./monitoring"
  count  = var.monitoring == null ? 0 : 1

  name               = var.name
  identities         = var.identities
  security_groups    = var.security_groups
  disk_key           = local.disk_key
  resource_group     = local.resource_group
  image              = var.monitoring.image
  machine_type       = local.monitoring_type
  public_address     = var.monitoring.public_address
  node_exporters     = var.image != null
  disk_gib           = var.monitoring.disk_gib
  receiver           = var.monitoring.receiver
  secret             = var.monitoring.secret
  subnet_id          = local.fixed.subnet_id
  zone               = try(var.zones[0], null)
  cluster_url        = local.cluster_url
  bootstrap_host     = azurerm_lb.this.private_ip_address
  administrator      = local.administrator
  ssh_key            = local.unused_ssh_key
  shell_access       = var.shell_access
  encryption_at_host = var.encryption_at_host
  trusted_launch     = var.trusted_launch
  tags               = var.tags

  # Read access to the data for clients and to the token for metrics.
  policy = local.policies.monitoring

  stock = !local.has_stock_monitoring ? null : {
    image   = merge(local.stock_image, { sku = local.stock_sku })
    package = { download = local.package_download, sha256 = local.package_sha256, container_id = azurerm_storage_container.packages[0].id }
  }
  dashboards = local.share_dashboards ? { port = local.ports.dashboards, group_id = module.jump_host[0].group_id } : null
}

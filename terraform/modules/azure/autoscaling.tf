# Optional scaling by CPU use. Brokers are added as the load needs them, and removed one at a time.

locals {
  min_brokers = var.autoscaling == null ? var.broker_count : var.autoscaling.min
  max_brokers = var.autoscaling == null ? var.broker_count : var.autoscaling.max

  # Without balancing, the controller adds no shards for new brokers.
  max_busy_brokers = try(tobool(var.settings["cluster.balance"]), true) ? 100 : try(var.settings["cluster.shards"], 4)

  # The provider sets a scale set without `instances` to 0, and `ignore_changes` would also ignore `broker_count`. So the scale set
  # gets the number that it has: each machine has one address in the load balancer's pool, which Terraform reads before it.
  machines_in_pool = try(length(azurerm_lb_backend_address_pool.this.backend_ip_configurations), 0)
  current_brokers  = min(max(local.machines_in_pool, local.min_brokers), local.max_brokers)

  # CPU use below which a broker is removed (%). Even the smallest cluster then stays a tenth below the target, so that the broker is
  # not added again.
  scale_in_cpu_percent = var.autoscaling == null ? null : floor(0.9 * var.autoscaling.cpu_percent * local.min_brokers / (local.min_brokers + 1))

  cpu_metric = {
    resource    = azurerm_linux_virtual_machine_scale_set.this.id
    namespace   = "microsoft.compute/virtualmachinescalesets"
    name        = "Percentage CPU"
    aggregation = "Average"
  }
  ready_metric = {
    resource    = azurerm_lb.this.id
    namespace   = "microsoft.network/loadbalancers"
    name        = "DipAvailability"
    aggregation = "Minimum"
  }

  add_one    = { direction = "Increase", type = "ChangeCount", value = 1, window = "PT5M" }
  remove_one = { direction = "Decrease", type = "ChangeCount", value = 1, window = "PT10M" }

  # Azure takes the largest increase whose rule is met, and decreases only if all rules for that are met.
  scaling_rules = var.autoscaling == null ? [] : [
    { metric = local.cpu_metric, operator = "GreaterThan", threshold = var.autoscaling.cpu_percent, action = local.add_one },
    # Halfway from the target to full load, as many brokers are added as restore the target.
    {
      metric    = local.cpu_metric
      operator  = "GreaterThan"
      threshold = (var.autoscaling.cpu_percent + 100) / 2
      action    = merge(local.add_one, { type = "PercentChangeCount", value = ceil(50 * (100 - var.autoscaling.cpu_percent) / var.autoscaling.cpu_percent) })
    },
    { metric = local.cpu_metric, operator = "LessThan", threshold = local.scale_in_cpu_percent, action = local.remove_one },
    # Without the bucket, brokers are idle and not ready, and a journal may have the only copies of the last records.
    { metric = local.ready_metric, operator = "GreaterThan", threshold = 90, action = local.remove_one },
  ]
}

resource "azurerm_monitor_autoscale_setting" "this" {
  count = var.autoscaling == null || var.restoring ? 0 : 1

  name                = var.name
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  target_resource_id  = azurerm_linux_virtual_machine_scale_set.this.id
  tags                = var.tags

  profile {
    name = "cpu"

    capacity {
      minimum = var.autoscaling.min
      default = var.autoscaling.min
      maximum = var.autoscaling.max
    }

    dynamic "rule" {
      for_each = local.scaling_rules

      content {
        metric_trigger {
          metric_resource_id = rule.value.metric.resource
          metric_namespace   = rule.value.metric.namespace
          metric_name        = rule.value.metric.name
          time_grain         = "PT1M"
          statistic          = "Average"
          time_window        = rule.value.action.window
          time_aggregation   = rule.value.metric.aggregation
          operator           = rule.value.operator
          threshold          = rule.value.threshold
        }

        scale_action {
          direction = rule.value.action.direction
          type      = rule.value.action.type
          value     = rule.value.action.value
          # Time for a machine to start, for its broker to get partitions, and to measure again. Also longer than a handover.
          cooldown = "PT10M"
        }
      }
    }
  }
}

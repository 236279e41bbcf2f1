# The number of brokers: `broker_count`, or what their CPU use needs. Azure deletes a machine with its disk five minutes after the notice,
# whether or not its broker has handed over. So Terraform never lowers the size of the scale set. It leaves that to the rules below.

locals {
  has_autoscaling = module.inputs.autoscaling != null

  min_brokers = local.has_autoscaling ? module.inputs.autoscaling.min : var.broker_count
  max_brokers = local.has_autoscaling ? module.inputs.autoscaling.max : var.broker_count

  # Without balancing, the controller adds no shards for new brokers, so only one broker for each shard has work.
  balances_shards  = try(tobool(var.settings["cluster.balance"]), true)
  shard_count      = try(var.settings["cluster.shards"], 4)
  max_busy_brokers = local.balances_shards ? 100 : local.shard_count

  # Terraform raises the scale set to the minimum, and otherwise sets the size that it already has. Leaving out `instances` would set it
  # to 0, and `ignore_changes` would also ignore `broker_count`. Each machine has one address in the load balancer's pool, which
  # Terraform reads before the scale set.
  machines_in_pool = try(length(azurerm_lb_backend_address_pool.this.backend_ip_configurations), 0)
  desired_brokers  = max(local.machines_in_pool, local.min_brokers)

  # Azure removes machines above the maximum at once. Without autoscaling no rule adds any, so the maximum is the largest that it accepts.
  max_machines = local.has_autoscaling ? module.inputs.autoscaling.max : 1000

  # A broker is removed below this CPU use (%). Even the smallest cluster then stays a tenth below the target, so that the broker is
  # not added again.
  scale_in_cpu_percent = local.has_autoscaling ? floor(0.9 * module.inputs.autoscaling.cpu_percent * local.min_brokers / (local.min_brokers + 1)) : null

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

  # Azure takes the largest increase whose rule is met, and decreases only if all rules for a decrease are met.
  cpu_rules = !local.has_autoscaling ? [] : [
    { metric = local.cpu_metric, operator = "GreaterThan", threshold = module.inputs.autoscaling.cpu_percent, action = local.add_one },
    # When CPU use is halfway from the target to full load, add enough brokers to bring it back to the target.
    {
      metric    = local.cpu_metric
      operator  = "GreaterThan"
      threshold = (module.inputs.autoscaling.cpu_percent + 100) / 2
      action    = merge(local.add_one, { type = "PercentChangeCount", value = ceil(50 * (100 - module.inputs.autoscaling.cpu_percent) / module.inputs.autoscaling.cpu_percent) })
    },
    { metric = local.cpu_metric, operator = "LessThan", threshold = local.scale_in_cpu_percent, action = local.remove_one },
  ]

  # A broker is removed only while all probes succeed: all brokers are ready, and no shard waits for its journal. Otherwise a journal may
  # have the only copies of the last records. One failing probe among those of 100 brokers lowers the average by more than 0.1.
  ready_rule    = { metric = local.ready_metric, operator = "GreaterThan", threshold = 99.9, action = local.remove_one }
  scaling_rules = concat(local.cpu_rules, [local.ready_rule])
}

resource "azurerm_monitor_autoscale_setting" "this" {
  count = var.restoring ? 0 : 1

  name                = var.name
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  target_resource_id  = azurerm_linux_virtual_machine_scale_set.this.id
  tags                = var.tags

  profile {
    name = "brokers"

    capacity {
      minimum = local.min_brokers
      default = local.min_brokers
      maximum = local.max_machines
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
          # Long enough to start a machine, give its broker partitions, and measure again. It is also longer than a handover.
          cooldown = "PT10M"
        }
      }
    }
  }

  depends_on = [azurerm_lb_rule.journals]

  lifecycle {
    precondition {
      condition     = local.machines_in_pool <= local.max_machines
      error_message = "The cluster has ${local.machines_in_pool} machines, more than autoscaling.max. Azure would delete the others at once, even if their disks have the last copies of records. If a rollout is running, wait for its end. Otherwise apply autoscaling = null with broker_count = ${local.max_machines}, and wait until that many are left."
    }
  }
}

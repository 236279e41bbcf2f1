# Optional scaling by CPU use. Brokers are added as the load needs them, and removed one at a time.

locals {
  has_autoscaling = module.inputs.autoscaling != null

  min_brokers = local.has_autoscaling ? module.inputs.autoscaling.min : var.broker_count
  max_brokers = local.has_autoscaling ? module.inputs.autoscaling.max : var.broker_count

  # These two settings of the brokers, or their defaults if `settings` does not have them.
  has_balancing = try(tobool(var.settings["cluster.balance"]), true)
  shard_count   = try(var.settings["cluster.shards"], 4)

  # How many brokers can have work. Without balancing, the controller adds no shards for new brokers.
  max_busy_brokers = local.has_balancing ? 100 : local.shard_count

  # CPU use below which a broker is removed (%). After the removal, even the smallest cluster stays a tenth below the target, so that
  # the broker is not added again.
  scale_in_cpu_percent = local.has_autoscaling ? floor(0.9 * module.inputs.autoscaling.cpu_percent * local.min_brokers / (local.min_brokers + 1)) : null
}

resource "aws_autoscaling_policy" "scale_out" {
  count = local.has_autoscaling ? 1 : 0

  name                   = "scale-out"
  autoscaling_group_name = aws_autoscaling_group.this.name
  policy_type            = "TargetTrackingScaling"
  # In seconds. A new broker gets its partitions within two minutes, and EC2 reports CPU use every five minutes.
  estimated_instance_warmup = 300

  target_tracking_configuration {
    target_value = module.inputs.autoscaling.cpu_percent
    # Target tracking would remove several brokers at once, even while the bucket is unavailable. The policy `scale_in` is used instead.
    disable_scale_in = true

    predefined_metric_specification {
      predefined_metric_type = "ASGAverageCPUUtilization"
    }
  }
}

resource "aws_autoscaling_policy" "scale_in" {
  count = local.has_autoscaling ? 1 : 0

  name                   = "scale-in"
  autoscaling_group_name = aws_autoscaling_group.this.name
  policy_type            = "SimpleScaling"
  adjustment_type        = "ChangeInCapacity"
  scaling_adjustment     = -1
  # In seconds. This is longer than the hook `drained` waits, so that only one broker hands over its shards at a time.
  cooldown = 600
}

# Removes a broker when CPU use is low, but only while all brokers are ready. During an outage of the bucket, brokers are idle and not
# ready, and a journal may have the only copies of the last records.
resource "aws_cloudwatch_metric_alarm" "scale_in" {
  count = local.has_autoscaling ? 1 : 0

  alarm_name          = "${var.name}-scale-in"
  alarm_description   = "Not a failure: all brokers are ready and have little load, so one is removed unless the group has its minimum size"
  comparison_operator = "LessThanThreshold"
  threshold           = local.scale_in_cpu_percent
  evaluation_periods  = 2
  treat_missing_data  = "notBreaching"
  alarm_actions       = [aws_autoscaling_policy.scale_in[0].arn]
  tags                = var.tags

  metric_query {
    id          = "load"
    expression  = "IF(unready > 0, 100, cpu)"
    return_data = true
  }

  metric_query {
    id = "cpu"

    metric {
      namespace   = "AWS/EC2"
      metric_name = "CPUUtilization"
      dimensions  = { AutoScalingGroupName = aws_autoscaling_group.this.name }
      stat        = "Average"
      period      = 300
    }
  }

  metric_query {
    id = "unready"

    metric {
      namespace   = local.alarms.ready.namespace
      metric_name = local.alarms.ready.metric
      dimensions  = local.alarms.ready.dimensions
      stat        = "Maximum"
      period      = 300
    }
  }
}

# Optional scaling by CPU use. Brokers are added as the load needs them, and removed one at a time.

locals {
  min_brokers = var.autoscaling == null ? var.broker_count : var.autoscaling.min
  max_brokers = var.autoscaling == null ? var.broker_count : var.autoscaling.max

  # Without balancing, the controller adds no shards for new brokers.
  max_busy_brokers = try(tobool(var.settings["cluster.balance"]), true) ? 100 : try(var.settings["cluster.shards"], 4)

  # CPU use below which a broker is removed (%). Even the smallest cluster then stays a tenth below the target, so that the broker is
  # not added again.
  scale_in_cpu_percent = var.autoscaling == null ? null : floor(0.9 * var.autoscaling.cpu_percent * local.min_brokers / (local.min_brokers + 1))
}

resource "aws_autoscaling_policy" "scale_out" {
  count = var.autoscaling == null ? 0 : 1

  name                   = "scale-out"
  autoscaling_group_name = aws_autoscaling_group.this.name
  policy_type            = "TargetTrackingScaling"
  # A new broker gets its partitions within two minutes, and EC2 reports CPU use every five (seconds).
  estimated_instance_warmup = 300

  target_tracking_configuration {
    target_value = var.autoscaling.cpu_percent
    # This policy would remove several brokers at once, and also while the bucket is unavailable.
    disable_scale_in = true

    predefined_metric_specification {
      predefined_metric_type = "ASGAverageCPUUtilization"
    }
  }
}

resource "aws_autoscaling_policy" "scale_in" {
  count = var.autoscaling == null ? 0 : 1

  name                   = "scale-in"
  autoscaling_group_name = aws_autoscaling_group.this.name
  policy_type            = "SimpleScaling"
  adjustment_type        = "ChangeInCapacity"
  scaling_adjustment     = -1
  # Longer than the hook `drained` waits, so that only one broker hands over at a time (seconds).
  cooldown = 600
}

# Without the bucket, brokers are idle and not ready, and a journal may have the only copies of the last records. None is removed then.
resource "aws_cloudwatch_metric_alarm" "scale_in" {
  count = var.autoscaling == null ? 0 : 1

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

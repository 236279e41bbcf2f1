# CloudWatch alarms, which need no monitoring machine, and an optional machine with Prometheus.

locals {
  alarms = {
    machines = {
      description = "There are fewer brokers than configured"
      namespace   = "AWS/AutoScaling"
      metric      = "GroupInServiceInstances"
      statistic   = "Minimum"
      comparison  = "LessThanThreshold"
      threshold   = local.min_brokers
      missing     = "breaching"
      dimensions  = { AutoScalingGroupName = aws_autoscaling_group.this.name }
    }
    retained = {
      description = "A replaced machine is retained, because a shard may need its disk. See \"Retained machines\" in docs/aws.md"
      namespace   = "AWS/AutoScaling"
      metric      = "GroupTerminatingRetainedInstances"
      statistic   = "Maximum"
      comparison  = "GreaterThanThreshold"
      threshold   = 0
      missing     = "notBreaching"
      dimensions  = { AutoScalingGroupName = aws_autoscaling_group.this.name }
    }
    ready = {
      description = "A broker is not ready"
      namespace   = "AWS/NetworkELB"
      metric      = "UnHealthyHostCount"
      statistic   = "Maximum"
      comparison  = "GreaterThanThreshold"
      threshold   = 0
      missing     = "missing"
      dimensions = {
        LoadBalancer = aws_lb.this.arn_suffix
        TargetGroup  = aws_lb_target_group.this["clients"].arn_suffix
      }
    }
  }

  has_monitoring              = module.inputs.monitoring != null
  monitoring_uses_stock_image = local.has_monitoring && local.has_package ? module.inputs.monitoring.stock_image : false
  share_dashboards            = local.monitoring_uses_stock_image && local.has_jump_host

  receiver_secret     = local.has_monitoring ? module.inputs.monitoring.secret : null
  has_receiver_secret = local.receiver_secret != null

  # The region is the fourth field of an ARN.
  receiver_secret_region = local.has_receiver_secret ? split(":", local.receiver_secret.arn)[3] : null

  receiver_secret_command = local.has_receiver_secret ? templatefile("${path.module}/templates/read-receiver-secret.sh.tftpl", {
    credentials       = local.credentials
    print_credentials = local.print_credentials
    secret_region     = local.receiver_secret_region
    body              = jsonencode({ SecretId = local.receiver_secret.arn })
    dns_suffix        = local.dns_suffix
  }) : null
}

# The monitoring machine's policies, by name. It can always read what clients can read, and the token for metrics.
locals {
  metrics_token_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect   = "Allow"
      Action   = "s3:GetObject"
      Resource = "${local.bucket_arn}/${local.prefix}/admin/metrics.token"
    }]
  })

  optional_package_policy = local.monitoring_uses_stock_image ? {
    package = jsonencode({ Version = "2012-10-17", Statement = local.package_statements })
  } : {}

  optional_receiver_secret_policy = local.has_receiver_secret ? {
    secret = jsonencode({
      Version   = "2012-10-17"
      Statement = [{ Effect = "Allow", Action = "secretsmanager:GetSecretValue", Resource = local.receiver_secret.arn }]
    })
  } : {}

  monitoring_policies = merge(
    { cluster = local.policies.client, token = local.metrics_token_policy },
    local.optional_shell_policy,
    local.optional_package_policy,
    local.optional_receiver_secret_policy,
  )
}

resource "aws_cloudwatch_metric_alarm" "this" {
  for_each = merge(local.alarms, local.backup_alarm)

  alarm_name          = "${var.name}-${each.key}"
  alarm_description   = each.value.description
  namespace           = each.value.namespace
  metric_name         = each.value.metric
  dimensions          = each.value.dimensions
  statistic           = each.value.statistic
  comparison_operator = each.value.comparison
  threshold           = each.value.threshold
  treat_missing_data  = each.value.missing
  period              = 60
  evaluation_periods  = 10
  alarm_actions       = var.alarm_receivers
  ok_actions          = var.alarm_receivers
  tags                = var.tags
}

module "monitoring" {
  source = "./monitoring"
  count  = local.has_monitoring ? 1 : 0

  name            = var.name
  region          = local.region
  disk_key        = var.disk_key
  image           = module.inputs.monitoring.image
  machine_type    = module.inputs.monitoring.machine_type
  disk_gib        = module.inputs.monitoring.disk_gib
  network_id      = local.fixed.network_id
  subnet_id       = var.subnet_ids[0]
  cluster_url     = local.cluster_url
  bootstrap_host  = aws_lb.this.dns_name
  alarm_receivers = var.alarm_receivers
  policies        = local.monitoring_policies
  tags            = var.tags

  identities           = var.identities
  security_groups      = var.security_groups
  permissions_boundary = var.permissions_boundary

  stock            = local.monitoring_uses_stock_image ? { package = local.package, is_arm = local.is_arm, units = local.shell_units } : null
  node_exporters   = !local.uses_stock_image
  share_dashboards = local.share_dashboards
  receiver         = module.inputs.monitoring.receiver
  secret_command   = local.receiver_secret_command

  watched = {
    brokers       = { group = local.security_group_ids.brokers, ports = [local.ports.operations, local.ports.machine] }
    load_balancer = { group = local.security_group_ids.load_balancer, ports = [local.ports.operations] }
  }
}

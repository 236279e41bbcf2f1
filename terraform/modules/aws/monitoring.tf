# Alarms of the cloud, which work without other machines, and an optional machine with Prometheus.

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

  stock_monitoring = var.monitoring == null || var.package == null ? false : var.monitoring.stock_image
  share_dashboards = local.stock_monitoring && var.jump_host != null

  receiver_secret = var.monitoring == null ? null : var.monitoring.secret
  secret_region   = local.receiver_secret == null ? null : split(":", local.receiver_secret.arn)[3]

  # Read access to the data for clients and to the token for metrics.
  monitoring_policies = merge(
    { cluster = local.policies.client },
    {
      token = jsonencode({
        Version = "2012-10-17"
        Statement = [{
          Effect   = "Allow"
          Action   = "s3:GetObject"
          Resource = "${local.bucket_arn}/${local.prefix}/admin/metrics.token"
        }]
      })
    },
    var.shell_access ? { shell = local.shell_policy } : {},
    local.stock_monitoring ? { package = jsonencode({ Version = "2012-10-17", Statement = local.package_statements }) } : {},
    {
      for secret in local.receiver_secret[*] : "secret" => jsonencode({
        Version   = "2012-10-17"
        Statement = [{ Effect = "Allow", Action = "secretsmanager:GetSecretValue", Resource = secret.arn }]
      })
    },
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
  count  = var.monitoring == null ? 0 : 1

  name            = var.name
  region          = local.region
  disk_key        = var.disk_key
  image           = var.monitoring.image
  machine_type    = var.monitoring.machine_type
  disk_gib        = var.monitoring.disk_gib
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

  stock            = local.stock_monitoring ? { package = local.package, is_arm = local.is_arm, units = local.shell_units } : null
  node_exporters   = var.image != null
  share_dashboards = local.share_dashboards
  receiver         = var.monitoring.receiver

  secret_command = local.receiver_secret == null ? null : templatefile("${path.module}/templates/read-receiver-secret.sh.tftpl", {
    credentials       = local.credentials
    print_credentials = local.print_credentials
    secret_region     = local.secret_region
    body              = jsonencode({ SecretId = local.receiver_secret.arn })
    dns_suffix        = local.dns_suffix
  })

  watched = {
    brokers       = { group = local.groups.brokers, ports = [local.ports.operations, local.ports.machine] }
    load_balancer = { group = local.groups.load_balancer, ports = [local.ports.operations] }
  }
}

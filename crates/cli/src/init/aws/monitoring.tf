# What the variable `monitoring` turns on. The monitoring machine installs its programs from the internet, which the subnets of
# network.tf can reach. In an existing network, the first subnet needs a route to the internet.

locals {
  monitoring_options     = merge({ receiver = null, secret = null, machine_type = null, image = null }, var.monitoring)
  has_monitoring_machine = var.monitoring != null && !try(!var.monitoring.machine, false)

  monitoring = !local.has_monitoring_machine ? null : {
    image        = local.monitoring_options.image
    stock_image  = local.monitoring_options.image == null
    machine_type = coalesce(local.monitoring_options.machine_type, "{% if arm %}t4g.small{% else %}t3.small{% endif %}")
    receiver     = local.monitoring_options.receiver
    secret       = local.monitoring_options.secret == null ? null : { arn = local.monitoring_options.secret }
  }
}

# The topic is not encrypted, because CloudWatch cannot use the default key of SNS. Alarms contain no records and no secrets.
resource "aws_sns_topic" "alarms" {
  count = var.monitoring == null ? 0 : 1
  name  = "{{ name }}-alarms"
}

# AWS sends a link to the address, and delivers nothing until that link has been opened.
resource "aws_sns_topic_subscription" "email" {
  count = var.monitoring == null ? 0 : 1

  topic_arn = aws_sns_topic.alarms[0].arn
  protocol  = "email"
  endpoint  = var.monitoring.email
}

output "dashboards" {
  description = "Command that forwards the dashboards to http://localhost:3000, or null."
  value       = try(replace(module.cluster.dashboards, "/^ssh /", fileexists("${path.module}/ssh_key") ? "ssh -i ssh_key " : "ssh "), null)
}

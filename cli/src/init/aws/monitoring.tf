# What the variable `monitoring` turns on. The monitoring machine installs its programs from the internet, which the subnets of
# network.tf can reach. In an existing network, the first subnet needs a route to the internet.

# The topic is not encrypted, because CloudWatch cannot use the default key of SNS. Alarms contain no records and no secrets.
resource "aws_sns_topic" "alarms" {
  count = var.monitoring == null ? 0 : 1
  name  = "${var.name}-alarms"
  tags  = var.tags
}

# AWS sends a link to the address, and delivers nothing until that link has been opened.
resource "aws_sns_topic_subscription" "email" {
  count = var.monitoring == null ? 0 : 1

  topic_arn = aws_sns_topic.alarms[0].arn
  protocol  = "email"
  endpoint  = module.presets.email
}

output "dashboards" {
  description = "Command that forwards the dashboards to http://localhost:3000, or null."
  value       = try(replace(module.cluster.dashboards, "/^ssh /", fileexists("${path.module}/ssh_key") ? "ssh -i ssh_key " : "ssh "), null)
}

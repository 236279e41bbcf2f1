output "cluster_url" {
  description = "URL of the cluster, for the command line and the lockgate provider."
  value       = local.cluster_url

  # Topics are deleted through brokers. So resources that depend on this URL are destroyed before everything that brokers need.
  depends_on = [
    aws_autoscaling_group.this,
    aws_iam_role_policy_attachment.broker,
    aws_lb_listener.this,
    aws_route53_record.this,
    aws_vpc_endpoint.auto_scaling,
    aws_vpc_endpoint.s3,
    aws_vpc_security_group_ingress_rule.auto_scaling,
    aws_vpc_security_group_egress_rule.brokers,
    aws_vpc_security_group_egress_rule.load_balancer,
    aws_vpc_security_group_ingress_rule.brokers,
    aws_vpc_security_group_ingress_rule.load_balancer,
  ]
}

output "rollout" {
  description = "Arguments for the resource lockgate_rollout: the machines' `revision`, the `version` in the package's name (or null), and the minimum number of `brokers`."
  value       = { revision = module.user_data.revision, version = module.user_data.version, brokers = local.min_brokers }
  depends_on  = [aws_autoscaling_group.this, aws_s3_object.package]
}

output "ssh_host" {
  description = "Jump host as user@address, for `lockgate --ssh` and the lockgate provider, or null."
  value       = one(module.jump_host[*].ssh_host)
}

output "bootstrap_servers" {
  description = "Bootstrap servers for clients, as host:port."
  value       = local.bootstrap_servers
}

output "schema_registry_url" {
  description = "URL of the schema registry, or null."
  value       = var.schema_registry ? "https://${module.inputs.dns == null ? aws_lb.this.dns_name : module.inputs.dns.name}:${local.ports.registry}" : null
}

output "ca_certificate" {
  description = "URL of the CA certificate that clients must trust."
  value       = "s3://${local.bucket.name}/${local.prefix}/public/ca.pem"
}

output "policies" {
  description = "ARNs of the IAM policies for operators and clients, and of the brokers' own policy."
  value       = { for role, policy in aws_iam_policy.this : role => policy.arn }
}

output "group" {
  description = "Name of the auto scaling group with the brokers."
  value       = aws_autoscaling_group.this.name
}

output "monitoring" {
  description = "Id of the monitoring machine, or null."
  value       = one(module.monitoring[*].instance_id)
}

output "dashboards" {
  description = "Command that forwards Grafana to http://localhost:3000 through the jump host. It is null unless there is a jump host and the monitoring machine uses the stock image."
  value       = local.share_dashboards ? "ssh -N -L ${local.ports.dashboards}:${module.monitoring[0].address}:${local.ports.dashboards} ${module.jump_host[0].ssh_host}" : null
}

output "bucket" {
  description = "Name of the bucket, and ARN of its KMS key or null."
  value       = { name = local.bucket.name, key = local.bucket.key }
}

output "load_balancer" {
  description = "DNS name, hosted zone id and ARN of the load balancer, for DNS records and alarms."
  value       = { dns_name = aws_lb.this.dns_name, zone_id = aws_lb.this.zone_id, arn = aws_lb.this.arn }
}

output "security_groups" {
  description = "Ids of the security groups of brokers and load balancer, for your own rules."
  value       = { brokers = local.security_group_ids.brokers, load_balancer = local.security_group_ids.load_balancer }
}

output "role" {
  description = "Name of the brokers' IAM role."
  value       = one(aws_iam_role.broker[*].name)
}

output "protection" {
  description = "Value for the argument `protection` of lockgate_rollout, which then refuses every plan that deletes this cluster. It is `off` without `deletion_protection`."
  value       = var.deletion_protection ? terraform_data.protection.id : "off"
}

output "one_address" {
  description = "The `bootstrap_server` of the `private` and the `public` listener, with the `dns_name` and `zone_id` of its load balancer. DOMAIN and *.DOMAIN have to be aliases for that load balancer."
  value = {
    for name, balancer in aws_lb.one_address :
    name => { bootstrap_server = "${local.listeners[name].domain}:${local.ports[name]}", dns_name = balancer.dns_name, zone_id = balancer.zone_id }
  }
}

output "private_link_service" {
  description = "Name of the endpoint service, to which the accounts in `private_link.allowed` connect, or null."
  value       = one(aws_vpc_endpoint_service.this[*].service_name)
}

output "backup_url" {
  description = "URL of the backup, or null."
  value       = local.backup_url
}

output "required_policies" {
  description = "IAM policies that you have to grant when you set `identities`, by kind of identity and name of the policy."
  value = {
    broker     = merge(local.broker_inline_policies, { bucket = local.policies.broker })
    jump_host  = { host-key = local.jump_host_policy }
    monitoring = one(module.monitoring[*].policies)
    backup     = local.backup_policies
    operator   = { bucket = local.policies.operator }
    client     = { bucket = local.policies.client }
  }
}

output "private_link_zone_ids" {
  description = "Ids of the zones in which other accounts can have endpoints."
  value       = data.aws_subnet.private_link[*].availability_zone_id
}

output "instance_id" {
  description = "Id of the machine."
  value       = aws_instance.this.id
}

output "address" {
  description = "Private address of the machine."
  value       = aws_instance.this.private_ip
}

output "security_group" {
  description = "Id of the machine's security group."
  value       = local.group
}

output "opened_ports" {
  description = "Ports that other security groups open for the machine, by the name of the rule."
  value       = { for name, rule in aws_vpc_security_group_ingress_rule.watched : name => rule.to_port }
}

output "user_data" {
  description = "User data of the machine."
  value       = module.user_data.user_data
}

output "policies" {
  description = "IAM policies that the machine's role needs, by name."
  value       = local.policies
}

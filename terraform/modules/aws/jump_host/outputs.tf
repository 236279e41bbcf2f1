output "ssh_host" {
  description = "The machine as user@address."
  value       = "jump@${aws_eip.this.public_ip}"

  # Topics are deleted through this machine, so it has to keep its access until they are gone.
  depends_on = [
    aws_iam_role_policy.this,
    aws_vpc_security_group_egress_rule.aws,
    aws_vpc_security_group_egress_rule.targets,
    aws_vpc_security_group_ingress_rule.ssh,
    aws_vpc_security_group_ingress_rule.targets,
  ]
}

output "opened_ports" {
  description = "Ports that other security groups open for the machine, by the name of the rule."
  value       = { for name, rule in aws_vpc_security_group_ingress_rule.targets : name => rule.to_port }
}

# Makes the destroy of a protected cluster fail before anything is deleted. This resource depends on all others, so Terraform destroys
# it first. The load balancer's own protection is not enough: AWS refuses that deletion only after all brokers are gone.
resource "terraform_data" "protection" {
  input = var.deletion_protection

  provisioner "local-exec" {
    when    = destroy
    command = self.input ? "echo The cluster is protected. Set deletion_protection = false and apply that first. && exit 1" : "exit 0"
  }

  depends_on = [
    aws_autoscaling_lifecycle_hook.drained,
    aws_autoscaling_lifecycle_hook.ready,
    aws_autoscaling_policy.scale_out,
    aws_cloudwatch_metric_alarm.scale_in,
    aws_cloudwatch_metric_alarm.this,
    aws_instance.backup,
    aws_lb_listener.one_address,
    aws_lb_listener.this,
    aws_route53_record.one_address,
    aws_route53_record.this,
    aws_vpc_endpoint_service.this,
    aws_vpc_security_group_egress_rule.load_balancer,
    aws_vpc_security_group_egress_rule.one_address,
    aws_vpc_security_group_ingress_rule.auto_scaling_neighbours,
    aws_vpc_security_group_ingress_rule.load_balancer,
    aws_vpc_security_group_ingress_rule.one_address,
    module.backup_bucket,
    module.bucket,
    module.jump_host,
    module.known_keys,
    module.monitoring,
    terraform_data.backup_checks,
    terraform_data.bucket,
    terraform_data.connected_endpoints,
    terraform_data.restore_number,
    terraform_data.same_account,
    terraform_data.subnets,
    terraform_data.unchanged,
  ]
}

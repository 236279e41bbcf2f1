{{ shared_presets }}

# The machines, the load balancer, and the bucket for all data. {{ module_page }} lists all variables.
module "cluster" {
  source = "./modules/aws"

  name            = var.name
  tags            = var.tags
  package         = module.presets.package
  image           = var.image
  broker_count    = var.broker_count
  machine_type    = module.presets.machine_type
  start_script    = var.start_script
  network_id      = local.network.id
  subnet_ids      = local.network.subnet_ids
  route_table_ids = local.network.route_table_ids
  client_cidrs    = local.network.client_cidrs

  # Brokers count the bytes that cross zones for clients in these subnets.
  client_subnet_ids = local.network.subnet_ids

  auto_scaling_endpoint = var.auto_scaling_endpoint

  # The jump host lets in clients from outside the network, such as Terraform on a laptop.
  jump_host = !local.jump_host ? null : {
    ssh_keys     = concat([file("${path.module}/ssh_key.pub")], var.ssh_keys)
    cidrs        = local.access_cidrs
    machine_type = var.jump_host_machine_type
  }

  monitoring      = module.presets.monitoring
  alarm_receivers = aws_sns_topic.alarms[*].arn

{{ shared_settings }}
}

{{ shared_outputs }}

output "ssh_host" {
  description = "Jump host, for lockgate --ssh."
  value       = module.cluster.ssh_host
}

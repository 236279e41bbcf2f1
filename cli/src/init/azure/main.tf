{{ shared_presets }}

# The machines, the load balancer, and the bucket for all data. {{ module_page }} lists all variables.
# To rename this block, add a `moved` block: see "Deletion protection" in that README.
module "cluster" {
  source = "./modules/azure"

  name           = var.name
  tags           = var.tags
  resource_group = local.resource_group
  image          = var.image
  package        = module.presets.package
  broker_count   = var.broker_count
  machine_type   = module.presets.machine_type
  start_script   = var.start_script
  network_id     = local.network.id
  subnet_id      = local.network.subnet_id
  zones          = terraform_data.zones.output
  client_cidrs   = local.network.client_cidrs

  # The jump host lets in clients from outside the network, such as Terraform on a laptop.
  jump_host = !local.jump_host ? null : {
    ssh_keys     = concat([file("${path.module}/ssh_key.pub")], var.ssh_keys)
    cidrs        = local.access_cidrs
    machine_type = var.jump_host_machine_type
  }
  operator_cidrs    = local.access_cidrs
  package_uploaders = var.operators
  backup_readers    = module.operators.object_ids

  monitoring      = local.monitoring
  alarm_receivers = azurerm_monitor_action_group.this[*].id

  # Disks are encrypted in any case. To encrypt them between host and storage too, enable that in the subscription first:
  # the module's README says how.
  encryption_at_host = false

{{ shared_settings }}
}

# The identity that creates the cluster administers it, and so do those in `operators`.
module "operators" {
  source = "./modules/azure/operators"

  policy     = module.cluster.policies.operator
  object_ids = var.operators
}

# The lockgate provider gets the cluster's URL through this resource, so that a destroy revokes the operator's role only after it has
# deleted topics, users and ACLs. Deleting them needs that role.
resource "terraform_data" "cluster_url" {
  input      = module.cluster.cluster_url
  depends_on = [module.operators, azurerm_network_security_rule.subnet]
}

{{ shared_outputs }}

output "ssh_host" {
  description = "Jump host, for lockgate --ssh."
  value       = module.cluster.ssh_host
}

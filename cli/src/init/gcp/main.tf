{{ shared_presets }}

# The machines, the load balancer, and the bucket for all data. {{ module_page }} lists all variables.
module "cluster" {
  source = "./modules/gcp"

  name         = var.name
  tags         = var.tags
  image        = var.image
  package      = module.presets.package
  subnet_id    = var.subnet_id == null ? module.network[0].subnet_id : var.subnet_id
  client_cidrs = concat(module.network[*].cidr, var.client_cidrs)
  broker_count = var.broker_count
  machine_type = module.presets.machine_type
  start_script = var.start_script

  # The jump host lets in clients from outside the network, such as Terraform on a laptop.
  jump_host = local.jump_host ? {
    ssh_keys     = concat([file("${path.module}/ssh_key.pub")], var.ssh_keys)
    cidrs        = var.access_cidrs == null ? ["${trimspace(data.http.address[0].response_body)}/32"] : var.access_cidrs
    machine_type = var.jump_host_machine_type
  } : null

  alarm_receivers = google_monitoring_notification_channel.email[*].id
  monitoring      = module.presets.monitoring

  # The project's editors have no access to the bucket, which holds the CA's key.
  bucket_admins = var.bucket_admins

{{ shared_settings }}
}

module "operator" {
  source = "./modules/gcp/operator"
  count  = var.operator == null ? 0 : 1

  policy = module.cluster.policies.operator
  member = var.operator
}

# The lockgate provider gets the cluster's URL through this resource, so that a destroy revokes the operator's role only after it has
# deleted topics, users and ACLs. Deleting them needs that role.
resource "terraform_data" "cluster_url" {
  input      = module.cluster.cluster_url
  depends_on = [module.operator]
}

{{ shared_outputs }}

output "ssh_host" {
  description = "Jump host, for lockgate --ssh, or null."
  value       = module.cluster.ssh_host
}

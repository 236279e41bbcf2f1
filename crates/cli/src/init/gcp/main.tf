# The machines, the load balancer, and the bucket for all data. modules/gcp/README.md lists all variables.
module "cluster" {
  source = "./modules/gcp"

  name         = "{{ name }}"
  image        = var.image
{%- if package %}
  package      = var.image == null ? "${path.module}/{{ package }}" : null
{%- endif %}
  subnet_id    = var.subnet_id == null ? google_compute_subnetwork.this[0].id : var.subnet_id
  client_cidrs = concat(google_compute_subnetwork.this[*].ip_cidr_range, var.client_cidrs)
  broker_count = var.broker_count
  machine_type = var.machine_type
  start_script = var.start_script

  # The jump host lets in clients from outside the network, such as Terraform on a laptop.
  jump_host = local.jump_host ? {
    ssh_keys     = concat([file("${path.module}/ssh_key.pub")], var.ssh_keys)
    cidrs        = var.access_cidrs == null ? ["${trimspace(data.http.address[0].response_body)}/32"] : var.access_cidrs
    machine_type = var.jump_host_machine_type
  } : null

  alarm_receivers = google_monitoring_notification_channel.email[*].id
  monitoring      = local.monitoring_machine

  package_architecture = try(jsondecode(file("${path.module}/lockgate-release.json")).package.architecture, null)

  # The project's editors have no access to the bucket, which holds the CA's key.
  bucket_admins = var.bucket_admins

{{ shared_settings }}

  # To delete the cluster with all records, set this to false and apply it first.
  deletion_protection = true
}

resource "google_storage_bucket_iam_member" "operator" {
  count = var.operator == null ? 0 : 1

  bucket = module.cluster.policies.operator.bucket
  role   = module.cluster.policies.operator.role
  member = var.operator

  condition {
    title      = module.cluster.policies.operator.condition.title
    expression = module.cluster.policies.operator.condition.expression
  }

  # A changed condition replaces the binding. The new binding is created first, because Terraform needs the role during the apply.
  lifecycle {
    create_before_destroy = true
  }
}

# The lockgate provider gets the cluster's URL through this resource, so that a destroy revokes the operator's role only after it has
# deleted topics, users and ACLs. Deleting them needs that role.
resource "terraform_data" "cluster_url" {
  input      = module.cluster.cluster_url
  depends_on = [google_storage_bucket_iam_member.operator]
}

{{ shared_outputs }}

output "ssh_host" {
  description = "Jump host, for lockgate --ssh, or null."
  value       = module.cluster.ssh_host
}

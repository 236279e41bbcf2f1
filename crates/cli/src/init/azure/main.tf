locals {
  # New subscriptions cannot use the older small sizes, and managed images do not support the disks of the newest sizes.
  default_machine_type = var.image == null ? "{% if size %}{{ size.machine_type }}{% elif arm %}Standard_D2ps_v6{% else %}Standard_F1als_v7{% endif %}" : "Standard_D2{% if arm %}p{% else %}a{% endif %}s_v5"
}

# The machines, the load balancer, and the bucket for all data. modules/azure/README.md lists all variables.
# To rename this block, add a `moved` block: see "Deletion protection" in that README.
module "cluster" {
  source = "./modules/azure"

  name           = "{{ name }}"
  resource_group = local.resource_group
  image          = var.image
{%- if package %}
  package        = var.image == null ? "${path.module}/{{ package }}" : null
{%- endif %}
  broker_count   = var.broker_count
  machine_type   = coalesce(var.machine_type, local.default_machine_type)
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
  backup_readers    = concat([terraform_data.creator.input], var.operators)

  monitoring      = local.monitoring
  alarm_receivers = azurerm_monitor_action_group.this[*].id

  # Disks are encrypted in any case. To encrypt them between host and storage too, enable that in the subscription first:
  # modules/azure/README.md says how.
  encryption_at_host = false

  package_architecture = try(jsondecode(file("${path.module}/lockgate-release.json")).package.architecture, null)

{{ shared_settings }}

  # To delete the cluster with all records, set this to false and apply it first.
  deletion_protection = true
}

data "azurerm_client_config" "this" {}

# Remembers the identity that created the cluster. It stays the same when a colleague applies or restores.
resource "terraform_data" "creator" {
  input = data.azurerm_client_config.this.object_id

  lifecycle {
    ignore_changes = [input]
  }
}

# The identity that creates the cluster administers it. Owners of the subscription need the role too.
resource "azurerm_role_assignment" "operator" {
  scope                = module.cluster.policies.operator.scope
  role_definition_name = module.cluster.policies.operator.role_definition_name
  condition            = module.cluster.policies.operator.condition
  condition_version    = module.cluster.policies.operator.condition_version
  principal_id         = terraform_data.creator.input
}

resource "azurerm_role_assignment" "operators" {
  # The cluster's creator is left out, because it already has the role and Azure refuses a second assignment.
  for_each = setsubtract([for id in var.operators : lower(id)], [azurerm_role_assignment.operator.principal_id])

  scope                = module.cluster.policies.operator.scope
  role_definition_name = module.cluster.policies.operator.role_definition_name
  condition            = module.cluster.policies.operator.condition
  condition_version    = module.cluster.policies.operator.condition_version
  principal_id         = each.key
}

# The lockgate provider gets the cluster's URL through this resource, so that a destroy revokes the operator's role only after it has
# deleted topics, users and ACLs. Deleting them needs that role.
resource "terraform_data" "cluster_url" {
  input      = module.cluster.cluster_url
  depends_on = [azurerm_role_assignment.operator, azurerm_role_assignment.operators, azurerm_network_security_rule.subnet]
}

{{ shared_outputs }}

output "ssh_host" {
  description = "Jump host, for lockgate --ssh."
  value       = module.cluster.ssh_host
}

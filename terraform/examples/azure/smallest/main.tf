# One broker for testing, in its own network, and a jump host to reach it.

resource "azurerm_resource_group" "this" {
  name     = "lockgate-smallest"
  location = var.region
}

resource "azurerm_virtual_network" "this" {
  name                = "lockgate-smallest"
  resource_group_name = azurerm_resource_group.this.name
  location            = azurerm_resource_group.this.location
  address_space       = ["10.20.0.0/16"]
}

# The broker needs no internet access.
resource "azurerm_subnet" "this" {
  #checkov:skip=CKV2_AZURE_31:The module has security rules for each machine.
  name                            = "brokers"
  resource_group_name             = azurerm_resource_group.this.name
  virtual_network_name            = azurerm_virtual_network.this.name
  address_prefixes                = ["10.20.0.0/24"]
  default_outbound_access_enabled = false
}

module "cluster" {
  source = "../../../modules/azure"

  name           = "smallest"
  resource_group = azurerm_resource_group.this
  image          = var.image
  package        = var.package
  network_id     = azurerm_virtual_network.this.id
  subnet_id      = azurerm_subnet.this.id
  zones          = ["1"]
  broker_count   = 1
  machine_type   = coalesce(var.machine_type, "Standard_B2als_v2")
  client_cidrs   = azurerm_virtual_network.this.address_space
  jump_host      = { ssh_keys = [file(var.ssh_key_file)], cidrs = var.access_cidrs, machine_type = var.machine_type }

  # It has to be enabled in the subscription first.
  encryption_at_host = false

  # With more than one broker, producers wait for the brokers' disks instead of the bucket.
  settings = {
    "cluster.acknowledge" = "journal"
  }

  # For testing: `terraform destroy` also deletes the records.
  deletion_protection = false
}

data "azurerm_client_config" "this" {}

# Read access to the cluster's addresses and the administrators' credentials, for `lockgate`.
resource "azurerm_role_assignment" "operator" {
  scope                = module.cluster.policies.operator.scope
  role_definition_name = module.cluster.policies.operator.role_definition_name
  condition            = module.cluster.policies.operator.condition
  condition_version    = module.cluster.policies.operator.condition_version
  principal_id         = data.azurerm_client_config.this.object_id

  lifecycle {
    # Otherwise each of several operators would take the role from the one before.
    ignore_changes = [principal_id]
  }
}

# The provider needs the role to connect.
resource "terraform_data" "cluster_url" {
  input      = module.cluster.cluster_url
  depends_on = [azurerm_role_assignment.operator]
}

# The apply waits until all brokers run the new package and settings, and fails if they do not.
resource "lockgate_rollout" "cluster" {
  revision = module.cluster.rollout.revision
  version  = module.cluster.rollout.version
  brokers  = module.cluster.rollout.brokers

  protection = module.cluster.protection
}

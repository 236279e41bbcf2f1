# The cluster's own resource group and network, unless `resource_group` and `network_id` name existing ones.
resource "azurerm_resource_group" "this" {
  count = var.resource_group == null ? 1 : 0

  name     = "{{ name }}"
  location = var.region
}

data "azurerm_resource_group" "this" {
  count = var.resource_group == null ? 0 : 1
  name  = var.resource_group
}

resource "azurerm_virtual_network" "this" {
  count = var.network_id == null ? 1 : 0

  name                = "{{ name }}"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  address_space       = ["10.40.0.0/16"]
}

# Without internet access: brokers reach the bucket through a private endpoint. A service endpoint would be free, but open all storage
# accounts to them.
resource "azurerm_subnet" "this" {
  count = var.network_id == null ? 1 : 0

  name                            = "brokers"
  resource_group_name             = local.resource_group.name
  virtual_network_name            = azurerm_virtual_network.this[0].name
  address_prefixes                = ["10.40.0.0/24"]
  default_outbound_access_enabled = false
}

data "azurerm_location" "this" {
  location = var.resource_group == null ? var.region : data.azurerm_resource_group.this[0].location
}

# The zones of the region when the cluster is created. Later ones do not change it.
resource "terraform_data" "zones" {
  input = sort(data.azurerm_location.this.zone_mappings[*].logical_zone)

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  resource_group = {
    name     = var.resource_group == null ? azurerm_resource_group.this[0].name : var.resource_group
    location = var.resource_group == null ? azurerm_resource_group.this[0].location : data.azurerm_resource_group.this[0].location
  }
  network = {
    id           = var.network_id == null ? azurerm_virtual_network.this[0].id : var.network_id
    subnet_id    = var.network_id == null ? azurerm_subnet.this[0].id : var.subnet_id
    client_cidrs = concat(flatten(azurerm_subnet.this[*].address_prefixes), var.client_cidrs)
  }

  jump_host    = var.jump_host == null ? var.network_id == null : var.jump_host
  access_cidrs = var.access_cidrs == null ? [for caller in data.http.caller : "${chomp(caller.response_body)}/32"] : var.access_cidrs
}

# The public address of the machine that runs Terraform.
data "http" "caller" {
  count = local.jump_host && var.access_cidrs == null ? 1 : 0
  url   = "https://checkip.amazonaws.com"

  lifecycle {
    postcondition {
      condition     = can(cidrnetmask("${chomp(self.response_body)}/32"))
      error_message = "${self.url} does not return your public address. Set access_cidrs."
    }
  }
}

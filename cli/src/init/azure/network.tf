# The cluster's own resource group and network, unless `resource_group` and `network_id` name existing ones.
resource "azurerm_resource_group" "this" {
  count = var.resource_group == null ? 1 : 0

  name     = var.name
  location = var.region
  tags     = var.tags
}

data "azurerm_resource_group" "this" {
  count = var.resource_group == null ? 0 : 1
  name  = var.resource_group
}

resource "azurerm_virtual_network" "this" {
  count = var.network_id == null ? 1 : 0

  name                = var.name
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  address_space       = ["10.40.0.0/16"]
  tags                = var.tags

  # The subnet has no internet access, and brokers reach the bucket through a private endpoint. A service endpoint would be free, but
  # would let them reach all storage accounts. The subnet is declared inline so that it has its security group from the start, as the
  # policy of landing zones demands.
  subnet {
    name                            = "brokers"
    address_prefixes                = [local.subnet_cidr]
    security_group                  = azurerm_network_security_group.subnet[0].id
    default_outbound_access_enabled = false
  }

  lifecycle {
    # The module's `private_link` adds a subnet.
    ignore_changes = [subnet]
  }
}

resource "azurerm_network_security_group" "subnet" {
  count = var.network_id == null ? 1 : 0

  name                = "${var.name}-subnet"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  tags                = var.tags
}

# Opens the ports of the jump host (22, only if there is one) and of `public_access` (9096) in the subnet. Each key is a rule's priority.
# The machines' own security groups restrict the sources.
resource "azurerm_network_security_rule" "subnet" {
  for_each = var.network_id != null ? {} : merge(
    { for index, cidr in local.access_cidrs : 200 + index => { port = 22, from = cidr } if local.jump_host },
    { 100 = { port = 9096, from = "Internet" } },
  )

  name                        = "from-outside-${each.key}"
  resource_group_name         = local.resource_group.name
  network_security_group_name = azurerm_network_security_group.subnet[0].name
  priority                    = each.key
  direction                   = "Inbound"
  access                      = "Allow"
  protocol                    = "Tcp"
  source_address_prefix       = each.value.from
  source_port_range           = "*"
  destination_address_prefix  = "*"
  destination_port_range      = each.value.port
}

data "azurerm_location" "this" {
  location = var.resource_group == null ? var.region : data.azurerm_resource_group.this[0].location
}

# Remembers the zones that the region had when the cluster was created, so that zones added later do not change the cluster.
resource "terraform_data" "zones" {
  input = sort(data.azurerm_location.this.zone_mappings[*].logical_zone)

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  subnet_cidr = "10.40.0.0/24"

  resource_group = {
    name     = var.resource_group == null ? azurerm_resource_group.this[0].name : var.resource_group
    location = var.resource_group == null ? azurerm_resource_group.this[0].location : data.azurerm_resource_group.this[0].location
  }
  network = {
    id           = var.network_id == null ? azurerm_virtual_network.this[0].id : var.network_id
    subnet_id    = var.network_id == null ? "${azurerm_virtual_network.this[0].id}/subnets/brokers" : var.subnet_id
    client_cidrs = concat(var.network_id == null ? [local.subnet_cidr] : [], var.client_cidrs)
  }

  # By default there is a jump host only if this file creates the network.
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

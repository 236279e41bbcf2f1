# The cluster's own network, unless `network_id` names an existing one. Its subnets are public: a public address for each broker is
# cheaper than a NAT gateway, and the brokers accept connections from this network and from `client_cidrs` only.
module "network" {
  source = "./modules/aws/network"
  count  = var.network_id == null ? 1 : 0

  name         = var.name
  tags         = var.tags
  machine_type = module.presets.machine_type
}

locals {
  network = {
    id              = var.network_id == null ? module.network[0].network_id : var.network_id
    subnet_ids      = var.network_id == null ? module.network[0].subnet_ids : var.subnet_ids
    route_table_ids = var.network_id == null ? module.network[0].route_table_ids : var.route_table_ids
    client_cidrs    = concat(module.network[*].cidr, var.client_cidrs)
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

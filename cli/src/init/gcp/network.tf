# The cluster's own network, unless `subnet_id` names an existing subnet.
module "network" {
  source = "./modules/gcp/network"
  count  = var.subnet_id == null ? 1 : 0

  name   = var.name
  region = var.region

  # The monitoring machine installs packages and sends alerts, and a start script may install an agent.
  nat = module.presets.has_monitoring_machine || var.start_script != null
}

locals {
  jump_host = coalesce(var.jump_host, var.subnet_id == null)
}

# The public address of the machine that runs Terraform.
data "http" "address" {
  count = local.jump_host && var.access_cidrs == null ? 1 : 0
  url   = "https://checkip.amazonaws.com"

  lifecycle {
    postcondition {
      condition     = can(cidrnetmask("${trimspace(self.response_body)}/32"))
      error_message = "The public address of this machine is unknown. Set access_cidrs, for example to [\"203.0.113.7/32\"]."
    }
  }
}

# A network for the cluster, unless `subnet_id` names an existing subnet. Brokers reach the bucket through Private Google Access,
# which is free, and have no other way to the internet.

resource "google_compute_network" "this" {
  count = var.subnet_id == null ? 1 : 0

  name                    = "{{ name }}"
  auto_create_subnetworks = false
}

# It is in all zones of the region.
resource "google_compute_subnetwork" "this" {
  count = var.subnet_id == null ? 1 : 0

  name                     = "{{ name }}"
  network                  = google_compute_network.this[0].id
  ip_cidr_range            = "10.40.0.0/24"
  private_ip_google_access = true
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

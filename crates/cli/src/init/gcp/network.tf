# A network for the cluster, unless `subnet_id` names an existing subnet. Brokers reach the bucket through Private Google Access,
# which is free.

resource "google_compute_network" "this" {
  count = var.subnet_id == null ? 1 : 0

  name                    = "{{ name }}"
  auto_create_subnetworks = false
}

# A subnet spans all zones of its region.
resource "google_compute_subnetwork" "this" {
  count = var.subnet_id == null ? 1 : 0

  name                     = "{{ name }}"
  region                   = var.region
  network                  = google_compute_network.this[0].id
  ip_cidr_range            = "10.40.0.0/24"
  private_ip_google_access = true

  lifecycle {
    ignore_changes = [region]

    postcondition {
      condition     = self.region == var.region
      error_message = "The cluster is in region ${self.region}, and cannot move. Set region back, and use another folder for a new cluster."
    }
  }
}

locals {
  jump_host = coalesce(var.jump_host, var.subnet_id == null)

  # NAT gives internet access to the monitoring machine, which installs packages and sends alerts, and to a start script, which may
  # install an agent.
  has_nat = var.subnet_id == null && (local.has_monitoring_machine || var.start_script != null)
}

resource "google_compute_router" "this" {
  count = local.has_nat ? 1 : 0

  name    = "{{ name }}"
  network = google_compute_network.this[0].id
}

# Outgoing connections to the internet. The module's firewall rules restrict them to ports 80 and 443.
resource "google_compute_router_nat" "this" {
  count = local.has_nat ? 1 : 0

  name                               = "{{ name }}"
  router                             = google_compute_router.this[0].name
  nat_ip_allocate_option             = "AUTO_ONLY"
  source_subnetwork_ip_ranges_to_nat = "ALL_SUBNETWORKS_ALL_IP_RANGES"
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

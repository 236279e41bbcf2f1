# One broker for testing, in its own network, and a jump host to reach it.

resource "google_compute_network" "this" {
  #checkov:skip=CKV2_GCP_18:The cluster's module creates the firewall rules.
  name                    = "lockgate-smallest"
  auto_create_subnetworks = false
}

resource "google_compute_subnetwork" "this" {
  #checkov:skip=CKV_GCP_26:A log of all traffic costs more than this example.
  #checkov:skip=CKV_GCP_76:IPv6 is not used.
  name          = "lockgate-smallest"
  network       = google_compute_network.this.id
  ip_cidr_range = "10.20.0.0/24"
  # Access to the bucket. The broker has no internet access.
  private_ip_google_access = true
}

module "cluster" {
  source = "../../../modules/gcp"

  name         = "smallest"
  image        = var.image
  package      = var.package
  subnet_id    = google_compute_subnetwork.this.id
  broker_count = 1
  machine_type = "e2-small"
  client_cidrs = [google_compute_subnetwork.this.ip_cidr_range]
  jump_host    = { ssh_keys = [file(var.ssh_key_file)], cidrs = var.access_cidrs }

  # For testing: `terraform destroy` also deletes the records.
  deletion_protection = false
}

# The apply waits until all brokers run the new package and settings, and fails if they do not.
resource "lockgate_rollout" "cluster" {
  revision = module.cluster.rollout.revision
  version  = module.cluster.rollout.version
  brokers  = module.cluster.rollout.brokers

  protection = module.cluster.protection
}

# Resources that outlive a cluster: the bucket with all data, and the network.

module "bucket" {
  source = "../../../../modules/gcp/bucket"

  name                   = "${var.name}-${var.project}"
  region                 = var.region
  version_retention_days = 7

  # The network cannot be deleted while the bucket is protected.
  depends_on = [google_compute_subnetwork.this]
}

resource "google_compute_network" "this" {
  #checkov:skip=CKV2_GCP_18:The cluster's module creates the firewall rules.
  name                    = var.name
  auto_create_subnetworks = false
}

resource "google_compute_subnetwork" "this" {
  #checkov:skip=CKV_GCP_26:The project decides whether traffic is logged.
  #checkov:skip=CKV_GCP_76:IPv6 is not used.
  name          = var.name
  network       = google_compute_network.this.id
  ip_cidr_range = var.cidr
  # Access to the bucket and other Google services. There is no internet access.
  private_ip_google_access = true
}

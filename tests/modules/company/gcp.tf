# What a company brings along on Google Cloud.

provider "google" {
  project = "acme-events"
  region  = "europe-west3"
}

resource "google_compute_network" "own" {
  name                    = "own"
  auto_create_subnetworks = false
}

resource "google_compute_subnetwork" "own" {
  name                     = "own"
  network                  = google_compute_network.own.id
  ip_cidr_range            = "10.0.0.0/24"
  private_ip_google_access = true
}

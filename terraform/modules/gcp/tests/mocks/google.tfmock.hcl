mock_data "google_storage_project_service_account" {
  defaults = { project = "acme" }
}

mock_data "google_compute_subnetwork" {
  defaults = {
    network                  = "https://www.googleapis.com/compute/v1/projects/acme/global/networks/made"
    ip_cidr_range            = "10.0.0.0/24"
    private_ip_google_access = true
  }
}

mock_resource "google_compute_address" {
  defaults = { address = "10.0.0.2" }
}

mock_resource "google_service_account" {
  defaults = {
    email  = "made@acme.iam.gserviceaccount.com"
    member = "serviceAccount:made@acme.iam.gserviceaccount.com"
  }
}

mock_resource "google_compute_health_check" {
  defaults = { id = "projects/acme/global/healthChecks/made" }
}

mock_data "google_client_openid_userinfo" {
  defaults = { email = "ana@example.com" }
}

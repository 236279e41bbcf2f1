output "project" {
  description = "Id of the project."
  value       = var.project
}

output "region" {
  description = "Region of all resources."
  value       = var.region
}

output "bucket" {
  description = "Name of the bucket."
  value       = module.bucket.bucket
}

output "subnet" {
  description = "Id and CIDR block of the subnet."
  value = {
    id   = google_compute_subnetwork.this.id
    cidr = google_compute_subnetwork.this.ip_cidr_range
  }
}

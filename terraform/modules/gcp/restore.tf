# The cluster's prefix in the bucket, which each restore changes, and the permit to create a new cluster
# (see user-data/broker/permit.tf).

locals {
  # Cluster names have no dots, so a restored cluster's prefix cannot collide with another cluster's.
  prefix = var.restore_number == 0 ? var.name : "${var.name}.${var.restore_number}"

  # Null without create_once. The first broker that is ready removes the stamp from the object, and "used" then takes its place.
  permit = one([for permit in google_storage_bucket_object.permit : {
    stamp   = try(permit.metadata.stamp, "used")
    content = "permit"
    request = "${local.authorized_curl} --header 'Content-Type: text/plain' 'https://storage.googleapis.com/${permit.bucket}/${permit.name}'"
  }])
}

resource "google_storage_bucket_object" "permit" {
  count = var.create_once ? 1 : 0

  bucket   = local.bucket.name
  name     = "${var.name}/admin/create-permit"
  content  = "permit"
  metadata = { stamp = plantimestamp() }

  lifecycle {
    ignore_changes = [metadata]
  }
}

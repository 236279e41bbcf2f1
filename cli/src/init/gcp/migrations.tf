# Addresses that a stored state may have. Without these blocks, Terraform would destroy the objects. A new cluster needs none of them.

moved {
  from = google_compute_network.this[0]
  to   = module.network[0].google_compute_network.this
}

moved {
  from = google_compute_subnetwork.this[0]
  to   = module.network[0].google_compute_subnetwork.this
}

moved {
  from = google_compute_router.this
  to   = module.network[0].google_compute_router.this
}

moved {
  from = google_compute_router_nat.this
  to   = module.network[0].google_compute_router_nat.this
}

moved {
  from = google_storage_bucket_iam_member.operator[0]
  to   = module.operator[0].google_storage_bucket_iam_member.this
}

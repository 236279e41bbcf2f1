output "bucket" {
  description = "Name of the bucket, for the variable `bucket` of the cluster's module."
  value       = { name = google_storage_bucket.this.name }

  # Secrets must not be written before access is restricted.
  depends_on = [google_storage_bucket_iam_binding.editors, google_storage_bucket_iam_binding.viewers]
}

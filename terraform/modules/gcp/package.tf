# The broker's package in the bucket, for machines that start from an image without the broker.

locals {
  package_sha256 = var.package == null ? null : filesha256(var.package)

  # Requests to the bucket with a token of the machine's service account. curl reads it from its input, because arguments of
  # processes are visible to all users.
  request = file("${path.module}/templates/request.sh")

  package = var.package == null ? null : {
    file     = basename(var.package)
    sha256   = local.package_sha256
    download = "${trimspace(local.request)} --output \"$1\" 'https://storage.googleapis.com/${local.bucket.name}/${google_storage_bucket_object.package[local.package_sha256].name}'"
  }
}

# Each version is an object of its own, so machines that start during an upgrade find theirs.
resource "google_storage_bucket_object" "package" {
  for_each = var.package == null ? {} : { (local.package_sha256) = var.package }

  bucket = local.bucket.name
  name   = "packages/${var.name}/${each.key}.${reverse(split(".", each.value))[0]}"
  source = each.value

  lifecycle {
    # The old package is deleted last: after lockgate_rollout, and not at all if that fails.
    create_before_destroy = true
    # The same package at another path would be uploaded under the same name, and then deleted as the old one.
    ignore_changes = [source, detect_md5hash]
  }
}

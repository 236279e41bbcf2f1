# The broker's package in the bucket, for machines that start from an image without the broker.

locals {
  has_package    = var.package != null
  package_sha256 = local.has_package ? filesha256(var.package) : null

  # A curl command with a token of the machine's service account; callers append options and a URL. curl reads the token from its
  # input, because the arguments of a process are visible to all users.
  authorized_curl = trimspace(file("${path.module}/templates/request.sh"))

  package = local.has_package ? {
    file     = basename(var.package)
    sha256   = local.package_sha256
    download = "${local.authorized_curl} --output \"$1\" 'https://storage.googleapis.com/${local.bucket.name}/${google_storage_bucket_object.package[local.package_sha256].name}'"
  } : null
}

# Each version is a separate object, so a machine that starts during an upgrade finds the version that it expects.
resource "google_storage_bucket_object" "package" {
  for_each = local.has_package ? { (local.package_sha256) = var.package } : {}

  bucket = local.bucket.name
  # The name is the checksum with the file's extension.
  name   = "packages/${var.name}/${each.key}.${reverse(split(".", each.value))[0]}"
  source = each.value

  lifecycle {
    # The old package is deleted last: after lockgate_rollout, and not at all if that fails.
    create_before_destroy = true
    # The same package at another path would be uploaded under the same name, and then deleted as the old one.
    ignore_changes = [source, detect_md5hash]
  }
}

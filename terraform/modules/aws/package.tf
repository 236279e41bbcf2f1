# The broker's package in the bucket, from where the machines install it.

locals {
  has_package    = var.package != null
  package_sha256 = local.has_package ? filesha256(var.package) : null

  package = local.has_package ? {
    sha256   = local.package_sha256
    download = "${local.s3_request}\ns3 --output \"$1\" '${local.s3_url}/${aws_s3_object.package[local.package_sha256].key}'"
  } : null

  s3_url = "https://${local.s3_host}/${local.bucket.name}"

  # Shell commands that get the machine's credentials. Stock images do not have the AWS CLI.
  credentials = chomp(file("${path.module}/templates/credentials.sh"))
  # curl reads the credentials from standard input, because other processes can read arguments.
  print_credentials = chomp(file("${path.module}/templates/print-credentials.sh"))

  # A shell function that sends a request to the bucket. Older versions of curl do not add the header with the checksum of the
  # payload, which S3 requires.
  s3_request = templatefile("${path.module}/templates/s3-request.sh.tftpl", {
    credentials       = local.credentials
    print_credentials = local.print_credentials
    region            = local.region
  })
}

# The checksum is the instance's key, so each package has its own object. A return to the old package after a failed rollout then
# finds that object unchanged. Without a package there is no instance.
resource "aws_s3_object" "package" {
  for_each = toset(local.package_sha256[*])

  bucket = local.bucket.name
  key    = "packages/${var.name}/${each.key}/lockgate.${endswith(var.package, ".rpm") ? "rpm" : "deb"}"
  source = var.package

  # S3 allows fewer tags on an object than the provider's default_tags may contain.
  override_provider {
    default_tags {
      tags = {}
    }
  }

  lifecycle {
    # The old package is deleted only after everything that depends on the new one has succeeded, including lockgate_rollout.
    create_before_destroy = true
  }
}

# The broker's package in the bucket, from where the machines install it.

locals {
  package_sha256 = var.package == null ? null : filesha256(var.package)

  package = var.package == null ? null : {
    sha256   = local.package_sha256
    download = "${local.s3_request}\ns3 --output \"$1\" '${local.s3_url}/${aws_s3_object.package[local.package_sha256].key}'"
  }

  s3_url = "https://${local.s3_service}/${local.bucket.name}"

  # Shell commands that get the machine's credentials. Stock images have no command line of AWS.
  credentials = chomp(file("${path.module}/templates/credentials.sh"))
  # curl reads them from standard input, because other processes can read arguments.
  print_credentials = chomp(file("${path.module}/templates/print-credentials.sh"))

  # A shell function that sends a request to the bucket. Older versions of curl do not add the header with the checksum of the
  # payload, which S3 requires.
  s3_request = templatefile("${path.module}/templates/s3-request.sh.tftpl", {
    credentials       = local.credentials
    print_credentials = local.print_credentials
    region            = local.region
  })
}

# One instance for each package, so that a return to the old package after a failed rollout finds it unchanged.
resource "aws_s3_object" "package" {
  for_each = toset(local.package_sha256[*])

  bucket = local.bucket.name
  key    = "packages/${var.name}/${each.key}/lockgate.${endswith(var.package, ".rpm") ? "rpm" : "deb"}"
  source = var.package

  # S3 allows fewer tags of objects than the provider's default_tags may contain.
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

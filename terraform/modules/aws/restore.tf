# The cluster's prefix in the bucket, which changes with each restore, and the permit to create a new cluster
# (see user-data/broker/permit.tf).

locals {
  # Names of clusters contain no dot, so the prefix of a restored cluster cannot be that of another cluster.
  prefix = var.restore_number == 0 ? var.name : "${var.name}.${var.restore_number}"

  # Null without `create_once`, because the object then has no instance.
  permit = one([for permit in aws_s3_object.permit : {
    # The first broker that is ready removes the stamp from the object.
    stamp   = try(permit.metadata.stamp, "used")
    content = permit.content
    request = "${local.s3_request}s3 --header 'Content-Type: text/plain' '${local.s3_url}/${permit.key}'"
  }])
}

resource "aws_s3_object" "permit" {
  count = var.create_once ? 1 : 0

  bucket   = local.bucket.name
  key      = "${var.name}/admin/create-permit"
  content  = "permit"
  metadata = { stamp = plantimestamp() }

  override_provider {
    default_tags {
      tags = {}
    }
  }

  lifecycle {
    ignore_changes = [metadata]
  }
}

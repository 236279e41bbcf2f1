# Bucket for one or several clusters: private, encrypted with its own key, and with old versions of objects.

data "aws_caller_identity" "this" {
  count = local.is_shared ? 1 : 0
}

locals {
  is_shared = length(var.shared_with) > 0

  # The common part of the statements for `shared_with`. A role that does not exist yet cannot be a principal, so the principal is
  # the role's account, and a condition limits it to the role.
  shared_grants = [for arn in var.shared_with : {
    Effect    = "Allow"
    Principal = { AWS = replace(arn, "/:(role|user).*/", ":root") }
    Condition = { ArnEquals = { "aws:PrincipalArn" = arn } }
  }]

  shared_key_statements = [for grant in local.shared_grants : merge(grant, {
    Action   = ["kms:Decrypt", "kms:GenerateDataKey"]
    Resource = "*"
  })]

  shared_bucket_statements = [for grant in local.shared_grants : merge(grant, {
    Action   = ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
    Resource = [aws_s3_bucket.this.arn, "${aws_s3_bucket.this.arn}/*"]
  })]
}

# Reading the bucket also needs permission for the key. So identities that may read all buckets of the account, such as auditors,
# cannot read the cluster's secrets.
resource "aws_kms_key" "this" {
  #checkov:skip=CKV2_AWS_64:The default policy delegates to IAM policies, which define who may use the key.
  description             = "Bucket ${var.name}"
  enable_key_rotation     = true
  deletion_window_in_days = var.deletion_protection ? 30 : 7
  tags                    = var.tags

  # A key that is not shared keeps AWS's default policy.
  policy = local.is_shared ? jsonencode({
    Version = "2012-10-17"
    Statement = concat(
      [{ Effect = "Allow", Principal = { AWS = data.aws_caller_identity.this[0].account_id }, Action = "kms:*", Resource = "*" }],
      local.shared_key_statements,
    )
  }) : null
}

resource "aws_s3_bucket" "this" {
  #checkov:skip=CKV_AWS_18:Access logs would cost more than the bucket, because it receives requests continuously. CloudTrail can log them.
  #checkov:skip=CKV_AWS_144:A copy in another region would lack the latest writes, so no cluster could use it.
  #checkov:skip=CKV2_AWS_62:No consumers of events exist.
  bucket        = var.name
  force_destroy = !var.deletion_protection
  tags          = var.tags

  # If the bucket is not empty and cannot be deleted, the key must not be deleted either.
  depends_on = [aws_kms_key.this]
}

resource "aws_s3_bucket_server_side_encryption_configuration" "this" {
  bucket = aws_s3_bucket.this.id

  rule {
    bucket_key_enabled = true

    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = aws_kms_key.this.arn
    }
  }
}

resource "aws_s3_bucket_public_access_block" "this" {
  bucket                  = aws_s3_bucket.this.id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_policy" "this" {
  bucket = aws_s3_bucket.this.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat([{
      Sid       = "OnlyWithTls"
      Effect    = "Deny"
      Principal = "*"
      Action    = "s3:*"
      Resource  = [aws_s3_bucket.this.arn, "${aws_s3_bucket.this.arn}/*"]
      Condition = { Bool = { "aws:SecureTransport" = "false" } }
    }], local.shared_bucket_statements)
  })

  # S3 allows one configuration change of a bucket at a time.
  depends_on = [aws_s3_bucket_public_access_block.this]
}

resource "aws_s3_bucket_versioning" "this" {
  bucket = aws_s3_bucket.this.id

  versioning_configuration {
    status = "Enabled"
  }
}

# The rule must never delete current objects: brokers delete unused objects themselves, and some small objects fence earlier
# owners of shards.
resource "aws_s3_bucket_lifecycle_configuration" "this" {
  bucket = aws_s3_bucket.this.id

  rule {
    id     = "old-versions"
    status = "Enabled"
    filter {}

    noncurrent_version_expiration {
      noncurrent_days = var.version_retention_days
    }

    expiration {
      expired_object_delete_marker = true
    }

    abort_incomplete_multipart_upload {
      days_after_initiation = 1
    }
  }

  depends_on = [aws_s3_bucket_versioning.this]
}

# Makes the destroy of a protected bucket fail before anything is deleted. Nothing depends on this resource, so Terraform destroys it
# first. S3 itself refuses to delete a bucket that is not empty, but only after the bucket's settings are gone.
resource "terraform_data" "protection" {
  input = var.deletion_protection

  provisioner "local-exec" {
    when    = destroy
    command = self.input ? "echo The bucket is protected. Set deletion_protection = false and apply that first. && exit 1" : "exit 0"
  }

  depends_on = [
    aws_s3_bucket_lifecycle_configuration.this,
    aws_s3_bucket_policy.this,
    aws_s3_bucket_server_side_encryption_configuration.this,
  ]
}

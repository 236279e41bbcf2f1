# Permissions. Read access to private/ or write access to shards/ gives full control of the cluster, so brokers, operators and
# clients have separate policies. None of them allows reading old versions of objects.

locals {
  bucket_arn = "arn:${local.partition}:s3:::${local.bucket.name}"
  # A bucket that the module creates always has a key.
  keys = var.bucket == null ? [local.bucket.key] : var.bucket.key[*]

  access = {
    broker = {
      folders = ["*"]
      objects = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
      key     = ["kms:Decrypt", "kms:GenerateDataKey"]
    }
    operator = { folders = ["public/*", "admin/*"], objects = ["s3:GetObject"], key = ["kms:Decrypt"] }
    client   = { folders = ["public/*"], objects = ["s3:GetObject"], key = ["kms:Decrypt"] }
  }

  in_cluster = { arn = local.bucket_arn, prefix = local.prefix, keys = local.keys, service = local.s3_service }
  bucket_access = merge({ for role, access in local.access : role => merge(access, local.in_cluster) }, [for backup in var.backup[*] : {
    copy_source = merge(local.access.client, local.in_cluster, { folders = ["shards/*", "private/points/*", "private/backup/*", "public/ca.pem"] })
    copy_target = merge(local.access.broker, {
      arn     = "arn:${local.partition}:s3:::${local.backup_bucket.name}"
      prefix  = "${var.name}.backup"
      keys    = local.backup_bucket.key[*]
      service = "s3.${local.backup_region}.${local.dns_suffix}"
    })
  }]...)

  policies = { for role in keys(local.access) : role => local.bucket_policies[role] }
  bucket_policies = {
    for role, access in local.bucket_access : role => jsonencode({
      Version = "2012-10-17"
      Statement = concat(
        [
          {
            Sid      = "Objects"
            Effect   = "Allow"
            Action   = access.objects
            Resource = [for folder in access.folders : "${access.arn}/${access.prefix}/${folder}"]
          },
          {
            Sid       = "List"
            Effect    = "Allow"
            Action    = ["s3:ListBucket"]
            Resource  = [access.arn]
            Condition = { StringLike = { "s3:prefix" = [for folder in access.folders : "${access.prefix}/${folder}"] } }
          },
        ],
        [for key in access.keys : {
          Sid      = "Key"
          Effect   = "Allow"
          Action   = access.key
          Resource = [key]
          # Not for other data that the key may encrypt.
          Condition = { StringEquals = { "kms:ViaService" = access.service } }
        }],
        [for statement in local.package_statements : statement if contains(["broker", "copy_source"], role) && var.package != null],
      )
    })
  }

  broker_policies = merge({ lifecycle = local.lifecycle_policy }, local.secrets_policy, var.shell_access ? { shell = local.shell_policy } : {})

  s3_service = "s3.${local.region}.${local.dns_suffix}"

  # Machines run the packages as root. So brokers may not write there, even if another policy of their role allows it.
  package_statements = [
    {
      Sid      = "Packages"
      Effect   = "Allow"
      Action   = ["s3:GetObject"]
      Resource = ["${local.bucket_arn}/packages/${var.name}/*"]
    },
    {
      Sid       = "NoOtherPackages"
      Effect    = "Deny"
      NotAction = ["s3:GetObject"]
      Resource  = ["${local.bucket_arn}/packages/*"]
    },
  ]

  # To complete the lifecycle hooks when the broker is ready, and when it has handed over its shards.
  lifecycle_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect   = "Allow"
      Action   = "autoscaling:CompleteLifecycleAction"
      Resource = "arn:${local.partition}:autoscaling:${local.region}:${local.account}:autoScalingGroup:*:autoScalingGroupName/${var.name}"
    }]
  })

  # The permissions that Session Manager needs. AWS's own policy also allows reading all parameters of the account.
  shell_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect = "Allow"
      Action = [
        "ssm:UpdateInstanceInformation",
        "ssmmessages:CreateControlChannel",
        "ssmmessages:CreateDataChannel",
        "ssmmessages:OpenControlChannel",
        "ssmmessages:OpenDataChannel",
      ]
      Resource = "*"
    }]
  })
}

resource "aws_iam_policy" "this" {
  for_each = var.identities == null ? local.policies : {}

  name        = "${local.identity_name}-${each.key}"
  description = "What a ${each.key} of ${var.name} reads and writes in its bucket"
  policy      = each.value
  tags        = var.tags
}

resource "aws_iam_role" "broker" {
  count = var.identities == null ? 1 : 0

  name                 = "${local.identity_name}-broker"
  permissions_boundary = var.permissions_boundary
  tags                 = var.tags

  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sts:AssumeRole"
      Principal = { Service = "ec2.amazonaws.com" }
    }]
  })
}

resource "aws_iam_instance_profile" "broker" {
  count = var.identities == null ? 1 : 0

  name = aws_iam_role.broker[0].name
  role = aws_iam_role.broker[0].name
  tags = var.tags
}

resource "aws_iam_role_policy_attachment" "broker" {
  count = var.identities == null ? 1 : 0

  role       = aws_iam_role.broker[0].name
  policy_arn = aws_iam_policy.this["broker"].arn
}

resource "aws_iam_role_policy" "broker" {
  for_each = var.identities == null ? local.broker_policies : {}

  name   = each.key
  role   = aws_iam_role.broker[0].id
  policy = each.value
}

# Permissions. Read access to private/ or write access to shards/ gives full control of the cluster, so brokers, operators and
# clients have separate policies. None of them allows reading old versions of objects.

locals {
  creates_identities = var.identities == null

  bucket_arn = "arn:${local.partition}:s3:::${local.bucket.name}"
  s3_host    = "s3.${local.region}.${local.dns_suffix}"

  # The ARN of the bucket's KMS key, or an empty list. The module's own bucket always has a key, so the plan knows the length.
  bucket_key_arns = local.creates_bucket ? [local.bucket.key] : module.inputs.bucket.key[*]
}

# What each role may do, and in which bucket.
locals {
  permissions = {
    broker = {
      folders        = ["*"]
      object_actions = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
      kms_actions    = ["kms:Decrypt", "kms:GenerateDataKey"]
    }
    operator = {
      folders        = ["public/*", "admin/*"]
      object_actions = ["s3:GetObject"]
      kms_actions    = ["kms:Decrypt"]
    }
    client = {
      folders        = ["public/*"]
      object_actions = ["s3:GetObject"]
      kms_actions    = ["kms:Decrypt"]
    }
  }

  cluster_location = {
    bucket_arn = local.bucket_arn
    prefix     = local.prefix
    key_arns   = local.bucket_key_arns
    s3_host    = local.s3_host
  }
  cluster_access = { for role, permissions in local.permissions : role => merge(permissions, local.cluster_location) }

  # The backup machine reads the cluster's bucket and writes the backup's bucket. Without a backup, this is empty.
  # The loop runs once or not at all. It stands in for `? :`, which would force both entries into one type.
  backup_access = merge([for backup in module.inputs.backup[*] : {
    copy_source = merge(local.permissions.client, local.cluster_location, {
      folders = ["shards/*", "private/points/*", "private/backup/*", "public/ca.pem"]
    })
    copy_target = merge(local.permissions.broker, {
      bucket_arn = "arn:${local.partition}:s3:::${local.backup_bucket.name}"
      prefix     = "${var.name}.backup"
      key_arns   = local.backup_bucket.key[*]
      s3_host    = "s3.${local.backup_region}.${local.dns_suffix}"
    })
  }]...)

  access_by_role = merge(local.cluster_access, local.backup_access)
}

# The policy documents.
locals {
  s3_statements_by_role = {
    for role, access in local.access_by_role : role => [
      {
        Sid      = "Objects"
        Effect   = "Allow"
        Action   = access.object_actions
        Resource = [for folder in access.folders : "${access.bucket_arn}/${access.prefix}/${folder}"]
      },
      {
        Sid       = "List"
        Effect    = "Allow"
        Action    = ["s3:ListBucket"]
        Resource  = [access.bucket_arn]
        Condition = { StringLike = { "s3:prefix" = [for folder in access.folders : "${access.prefix}/${folder}"] } }
      },
    ]
  }

  kms_statements_by_role = {
    for role, access in local.access_by_role : role => [
      for key_arn in access.key_arns : {
        Sid      = "Key"
        Effect   = "Allow"
        Action   = access.kms_actions
        Resource = [key_arn]
        # The key may also encrypt other data, so it can be used only through S3.
        Condition = { StringEquals = { "kms:ViaService" = access.s3_host } }
      }
    ]
  }

  # Roles that install the package get all of `package_statements`, and the others get none.
  # The filter stands in for `? :`, which cannot choose between an empty list and statements with different attributes.
  package_reader_roles = ["broker", "copy_source"]
  package_statements_by_role = {
    for role in keys(local.access_by_role) : role => [
      for statement in local.package_statements : statement if local.has_package && contains(local.package_reader_roles, role)
    ]
  }

  bucket_policy_by_role = {
    for role in keys(local.access_by_role) : role => jsonencode({
      Version   = "2012-10-17"
      Statement = concat(local.s3_statements_by_role[role], local.kms_statements_by_role[role], local.package_statements_by_role[role])
    })
  }

  # The managed policies for brokers, operators and clients. The backup machine gets its two as inline policies.
  policies = { for role in keys(local.permissions) : role => local.bucket_policy_by_role[role] }

  # What brokers need besides the bucket, by the name of the inline policy.
  broker_inline_policies = merge({ lifecycle = local.lifecycle_policy }, local.optional_secrets_policy, local.optional_shell_policy)
  optional_shell_policy  = var.shell_access ? { shell = local.shell_policy } : {}

  # Machines run the packages as root. So brokers may not write to packages/, even if another policy of their role allows it.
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

  # Lets a broker complete the lifecycle hooks: when it is ready, and when it has handed over its shards. A machine also has
  # itself terminated: when its broker is unhealthy, and when it was retained and no shard needs its disk any more.
  lifecycle_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect   = "Allow"
      Action   = ["autoscaling:CompleteLifecycleAction", "autoscaling:TerminateInstanceInAutoScalingGroup"]
      Resource = "arn:${local.partition}:autoscaling:${local.region}:${local.account}:autoScalingGroup:*:autoScalingGroupName/${var.name}"
    }]
  })

  # The permissions that Session Manager needs. AWS's own policy is not used, because it also allows reading all parameters of the account.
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
  for_each = local.creates_identities ? local.policies : {}

  name        = "${local.identity_name}-${each.key}"
  description = "What a ${each.key} of ${var.name} reads and writes in its bucket"
  policy      = each.value
  tags        = var.tags
}

resource "aws_iam_role" "broker" {
  count = local.creates_identities ? 1 : 0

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
  count = local.creates_identities ? 1 : 0

  name = aws_iam_role.broker[0].name
  role = aws_iam_role.broker[0].name
  tags = var.tags
}

resource "aws_iam_role_policy_attachment" "broker" {
  count = local.creates_identities ? 1 : 0

  role       = aws_iam_role.broker[0].name
  policy_arn = aws_iam_policy.this["broker"].arn
}

resource "aws_iam_role_policy" "broker" {
  for_each = local.creates_identities ? local.broker_inline_policies : {}

  name   = each.key
  role   = aws_iam_role.broker[0].id
  policy = each.value
}

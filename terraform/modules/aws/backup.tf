# An optional second bucket, and a machine with its own identity that copies restore points there.

locals {
  backups        = var.backup == null ? 0 : 1
  backup_buckets = length([for backup in var.backup[*] : true if backup.bucket == null])
  backup_bucket  = var.backup == null ? null : var.backup.bucket == null ? module.backup_bucket[0].bucket : var.backup.bucket
  backup_region  = var.backup == null ? null : coalesce(var.backup.region, local.region)
  backup_url     = var.backup == null ? null : "s3://${local.backup_bucket.name}/${var.name}.backup?region=${local.backup_region}"
  backup_metric  = { namespace = "Lockgate/${var.name}", metric = "BackupAgeSeconds" }

  backup_policies = var.backup == null ? {} : {
    source = local.bucket_policies.copy_source
    target = local.bucket_policies.copy_target
    metric = jsonencode({
      Version = "2012-10-17"
      Statement = [{
        Effect    = "Allow"
        Action    = "cloudwatch:PutMetricData"
        Resource  = "*"
        Condition = { StringEquals = { "cloudwatch:namespace" = local.backup_metric.namespace } }
      }]
    })
  }

  backup_alarm = { for seconds in module.backup_user_data[*].max_age_seconds : "backup" => merge(local.backup_metric, {
    description = "The newest verified backup is too old"
    statistic   = "Minimum"
    comparison  = "GreaterThanThreshold"
    threshold   = seconds
    missing     = "breaching"
    dimensions  = null
  }) }
}

module "backup_bucket" {
  source = "./bucket"
  count  = local.backup_buckets

  name                   = "${local.bucket_name}-backup"
  deletion_protection    = var.deletion_protection
  version_retention_days = var.version_retention_days
  tags                   = var.tags
}

module "backup_user_data" {
  source = "../user-data/backup"
  count  = local.backups

  cluster_url = local.cluster_url
  backup_url  = local.backup_url
  backup      = var.backup
  settings    = var.settings
  package     = local.package
  before      = [for proxy in var.http_proxy[*] : "export HTTPS_PROXY=${proxy.url} NO_PROXY='${join(",", concat([local.s3_service], proxy.no_proxy))}'"]

  report = templatefile("${path.module}/templates/report-backup-age.sh.tftpl", {
    credentials       = local.credentials
    print_credentials = local.print_credentials
    region            = local.region
    namespace         = urlencode(local.backup_metric.namespace)
    metric            = local.backup_metric.metric
    dns_suffix        = local.dns_suffix
  })
}

resource "aws_iam_role" "backup" {
  count = var.identities == null ? local.backups : 0

  name                 = "${local.identity_name}-backup"
  assume_role_policy   = aws_iam_role.broker[0].assume_role_policy
  permissions_boundary = var.permissions_boundary
  tags                 = var.tags
}

resource "aws_iam_role_policy" "backup" {
  for_each = var.identities == null ? local.backup_policies : {}

  name   = each.key
  role   = aws_iam_role.backup[0].id
  policy = each.value
}

resource "aws_iam_instance_profile" "backup" {
  count = var.identities == null ? local.backups : 0

  name = aws_iam_role.backup[0].name
  role = aws_iam_role.backup[0].name
  tags = var.tags
}

resource "aws_security_group" "backup" {
  count = var.security_groups == null ? local.backups : 0

  name        = "${var.name}-backup"
  description = "Backup machine of ${var.name}"
  vpc_id      = local.fixed.network_id
  tags        = var.tags

  # With this, its users move to one that is passed in before it is deleted.
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_vpc_security_group_egress_rule" "backup" {
  for_each = var.backup == null ? {} : merge({ for proxy in var.http_proxy[*] : local.proxy_port => proxy.cidr }, { 443 = "0.0.0.0/0" })

  security_group_id = local.groups.backup
  description       = "the buckets and CloudWatch"
  ip_protocol       = "tcp"
  from_port         = each.key
  to_port           = each.key
  cidr_ipv4         = each.value
  tags              = var.tags
}

data "aws_ec2_instance_type" "backup" {
  count = local.backups

  instance_type = coalesce(var.backup.machine_type, var.machine_type)

  lifecycle {
    postcondition {
      condition     = contains(self.supported_architectures, "arm64") == local.is_arm
      error_message = "backup.machine_type needs the architecture of machine_type."
    }
  }
}

resource "aws_instance" "backup" {
  #checkov:skip=CKV_AWS_126:The age of the backup has its own metric.
  count = local.backups

  ami                         = local.image.id
  instance_type               = coalesce(var.backup.machine_type, local.is_arm ? "t4g.small" : "t3.small")
  subnet_id                   = var.subnet_ids[0]
  vpc_security_group_ids      = [local.groups.backup]
  iam_instance_profile        = var.identities == null ? aws_iam_instance_profile.backup[0].name : var.identities.backup
  user_data_base64            = base64encode(module.backup_user_data[0].user_data)
  user_data_replace_on_change = true
  ebs_optimized               = true
  tags                        = merge(var.tags, { Name = "${var.name}-backup" })

  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  root_block_device {
    encrypted   = true
    volume_size = local.disk_gib
    kms_key_id  = var.disk_key
    tags        = var.tags
  }

  depends_on = [aws_iam_role_policy.backup, aws_vpc_security_group_egress_rule.backup]
}

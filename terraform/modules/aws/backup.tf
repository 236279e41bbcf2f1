# An optional second bucket, and a machine with its own identity that copies restore points there.

locals {
  has_backup            = module.inputs.backup != null
  creates_backup_bucket = local.has_backup ? module.inputs.backup.bucket == null : false
  backup_bucket_count   = local.creates_backup_bucket ? 1 : 0

  # Unlike the id of a new bucket, this name is known during the plan.
  backup_bucket_name = local.has_backup && !local.creates_backup_bucket ? module.inputs.backup.bucket.name : "${local.bucket_name}-backup"

  backup_bucket = local.has_backup ? (local.creates_backup_bucket ? module.backup_bucket[0].bucket : module.inputs.backup.bucket) : null
  backup_region = local.has_backup ? coalesce(module.inputs.backup.region, local.region) : null
  backup_url    = local.has_backup ? "s3://${local.backup_bucket.name}/${var.name}.backup?region=${local.backup_region}" : null
  backup_metric = { namespace = "Lockgate/${var.name}", metric = "BackupAgeSeconds" }

  backup_policies = local.has_backup ? {
    source = local.bucket_policy_by_role.copy_source
    target = local.bucket_policy_by_role.copy_target
    metric = jsonencode({
      Version = "2012-10-17"
      Statement = [{
        Effect    = "Allow"
        Action    = "cloudwatch:PutMetricData"
        Resource  = "*"
        Condition = { StringEquals = { "cloudwatch:namespace" = local.backup_metric.namespace } }
      }]
    })
  } : {}

  # Networks to which the machine may connect, by port. If the proxy uses port 443, the rule for all addresses replaces its rule.
  backup_proxy_out = local.has_proxy ? { (local.proxy_port) = module.inputs.http_proxy.cidr } : {}
  backup_out       = local.has_backup ? merge(local.backup_proxy_out, { 443 = "0.0.0.0/0" }) : {}

  backup_proxy_commands = local.has_proxy ? ["export HTTPS_PROXY=${module.inputs.http_proxy.url} NO_PROXY='${join(",", local.no_proxy_hosts)}'"] : []

  # One alarm with a backup, otherwise none: the module in the loop has one instance or none.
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
  count  = local.backup_bucket_count

  name                   = local.backup_bucket_name
  deletion_protection    = var.deletion_protection
  version_retention_days = var.version_retention_days
  tags                   = var.tags
}

module "backup_user_data" {
  source = "../user-data/backup"
  count  = local.has_backup ? 1 : 0

  cluster_url = local.cluster_url
  backup_url  = local.backup_url
  backup      = module.inputs.backup
  settings    = var.settings
  package     = local.package
  before      = local.backup_proxy_commands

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
  count = local.has_backup && local.creates_identities ? 1 : 0

  name                 = "${local.identity_name}-backup"
  assume_role_policy   = aws_iam_role.broker[0].assume_role_policy
  permissions_boundary = var.permissions_boundary
  tags                 = var.tags
}

resource "aws_iam_role_policy" "backup" {
  for_each = local.creates_identities ? local.backup_policies : {}

  name   = each.key
  role   = aws_iam_role.backup[0].id
  policy = each.value
}

resource "aws_iam_instance_profile" "backup" {
  count = local.has_backup && local.creates_identities ? 1 : 0

  name = aws_iam_role.backup[0].name
  role = aws_iam_role.backup[0].name
  tags = var.tags
}

resource "aws_security_group" "backup" {
  count = local.has_backup && local.creates_security_groups ? 1 : 0

  name        = "${var.name}-backup"
  description = "Backup machine of ${var.name}"
  vpc_id      = local.fixed.network_id
  tags        = var.tags

  # When `security_groups` replaces this group, Terraform moves everything to the new group before it deletes this one.
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_vpc_security_group_egress_rule" "backup" {
  for_each = local.backup_out

  security_group_id = local.security_group_ids.backup
  description       = "the buckets and CloudWatch"
  ip_protocol       = "tcp"
  from_port         = each.key
  to_port           = each.key
  cidr_ipv4         = each.value
  tags              = var.tags
}

data "aws_ec2_instance_type" "backup" {
  count = local.has_backup ? 1 : 0

  instance_type = coalesce(module.inputs.backup.machine_type, var.machine_type)

  lifecycle {
    postcondition {
      condition     = contains(self.supported_architectures, "arm64") == local.is_arm
      error_message = "backup.machine_type needs the architecture of machine_type."
    }
  }
}

resource "aws_instance" "backup" {
  #checkov:skip=CKV_AWS_126:The age of the backup has its own metric.
  count = local.has_backup ? 1 : 0

  ami                         = local.image.id
  instance_type               = coalesce(module.inputs.backup.machine_type, local.is_arm ? "t4g.small" : "t3.small")
  subnet_id                   = var.subnet_ids[0]
  vpc_security_group_ids      = [local.security_group_ids.backup]
  iam_instance_profile        = local.creates_identities ? aws_iam_instance_profile.backup[0].name : var.identities.backup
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

# A machine that monitors one cluster. Its metrics are on a separate disk, so that the machine can be replaced.

locals {
  uses_stock_image       = var.stock != null
  has_alarm_receivers    = length(var.alarm_receivers) > 0
  creates_identities     = var.identities == null
  creates_security_group = var.security_groups == null
}

data "aws_subnet" "this" {
  id = var.subnet_id
}

data "aws_ami" "this" {
  owners      = local.uses_stock_image ? ["136693071363"] : null # Debian
  most_recent = local.uses_stock_image

  filter {
    name   = local.uses_stock_image ? "name" : "image-id"
    values = [local.uses_stock_image ? "debian-13-${var.stock.is_arm ? "arm64" : "amd64"}-*" : var.image]
  }
}

data "aws_ec2_instance_type" "this" {
  count = local.uses_stock_image ? 1 : 0

  instance_type = var.machine_type

  lifecycle {
    postcondition {
      condition     = contains(self.supported_architectures, var.stock.is_arm ? "arm64" : "x86_64")
      error_message = "The monitoring machine installs the brokers' package, which does not run on ${var.machine_type}. Set monitoring.machine_type to a type such as ${var.stock.is_arm ? "t4g" : "t3"}.small."
    }
  }
}

# Pins the Debian image, so that a newer one does not replace the machine during an unrelated apply. The newest image is taken when
# the package or the architecture changes.
resource "terraform_data" "stock_image" {
  count = local.uses_stock_image ? 1 : 0

  input            = data.aws_ami.this.id
  triggers_replace = [var.stock.package.sha256, var.stock.is_arm]

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  name      = "${var.name}-monitoring"
  group     = local.creates_security_group ? aws_security_group.this[0].id : var.security_groups.monitoring
  role_name = "${var.name}-${var.region}-monitoring"

  # One security group rule for each port of each watched group.
  ports_per_group = [
    for name, watched in var.watched : {
      for port in watched.ports : "${name} ${port}" => { group = watched.group, port = port }
    }
  ]
  watched_ports = merge(local.ports_per_group...)

  alarm_sns_configs = [
    for arn in var.alarm_receivers : {
      topic_arn = arn
      sigv4     = { region = var.region }
      # Alertmanager's default subject can reach 100 characters, which SNS refuses.
      subject = "{{ .Status }}: {{ .GroupLabels.alertname }}"
    }
  ]

  # Alerts go to `alarm_receivers` in addition to any SNS topics that `receiver` names.
  receiver_sns_configs = try(var.receiver.sns_configs, [])
  receiver             = merge(var.receiver, { sns_configs = concat(local.receiver_sns_configs, local.alarm_sns_configs) })

  optional_alerts_policy = local.has_alarm_receivers ? {
    alerts = jsonencode({
      Version   = "2012-10-17"
      Statement = [{ Effect = "Allow", Action = "sns:Publish", Resource = var.alarm_receivers }]
    })
  } : {}
  policies = merge(var.policies, local.optional_alerts_policy)
}

module "user_data" {
  source = "../../user-data/monitoring"

  cluster        = var.name
  cluster_url    = var.cluster_url
  bootstrap_host = var.bootstrap_host
  disk           = "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_${replace(aws_ebs_volume.this.id, "-", "")}"
  receiver       = local.receiver
  secret         = var.secret_command == null ? null : { command = var.secret_command }

  package          = local.uses_stock_image ? var.stock.package : null
  units            = local.uses_stock_image ? var.stock.units : {}
  node_exporters   = var.node_exporters
  share_dashboards = var.share_dashboards
}

resource "aws_security_group" "this" {
  # checkov:skip=CKV2_AWS_5:The machine gets this group through local.group, which checkov does not follow.
  count = local.creates_security_group ? 1 : 0

  name        = local.name
  description = "Monitoring of ${var.name}"
  vpc_id      = var.network_id
  tags        = merge(var.tags, { Name = local.name })

  # When `security_groups` replaces this group, Terraform moves everything to the new group before it deletes this one.
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_vpc_security_group_egress_rule" "watched" {
  for_each = local.watched_ports

  security_group_id            = local.group
  description                  = each.key
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
  referenced_security_group_id = each.value.group
  tags                         = var.tags
}

resource "aws_vpc_security_group_egress_rule" "aws" {
  security_group_id = local.group
  description       = "the bucket and AWS itself"
  ip_protocol       = "tcp"
  from_port         = 443
  to_port           = 443
  cidr_ipv4         = "0.0.0.0/0"
  tags              = var.tags
}

resource "aws_vpc_security_group_egress_rule" "repositories" {
  count = local.uses_stock_image ? 1 : 0

  security_group_id = local.group
  description       = "package repositories without TLS"
  ip_protocol       = "tcp"
  from_port         = 80
  to_port           = 80
  cidr_ipv4         = "0.0.0.0/0"
  tags              = var.tags
}

resource "aws_vpc_security_group_ingress_rule" "watched" {
  for_each = local.watched_ports

  security_group_id            = each.value.group
  description                  = "monitoring"
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
  referenced_security_group_id = local.group
  tags                         = var.tags
}

resource "aws_iam_role" "this" {
  count = local.creates_identities ? 1 : 0

  name                 = local.role_name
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

resource "aws_iam_role_policy" "this" {
  for_each = local.creates_identities ? local.policies : {}

  name   = each.key
  role   = aws_iam_role.this[0].id
  policy = each.value
}

resource "aws_iam_instance_profile" "this" {
  count = local.creates_identities ? 1 : 0

  name = aws_iam_role.this[0].name
  role = aws_iam_role.this[0].name
  tags = var.tags
}

locals {
  # AWS refuses a disk that is smaller than its image.
  image_gib = [for disk in data.aws_ami.this.block_device_mappings : disk.ebs.volume_size if disk.device_name == data.aws_ami.this.root_device_name]
}

resource "aws_instance" "this" {
  #checkov:skip=CKV_AWS_126:Prometheus on the machine collects its metrics four times a minute.
  ami                         = local.uses_stock_image ? terraform_data.stock_image[0].input : var.image
  instance_type               = var.machine_type
  subnet_id                   = var.subnet_id
  vpc_security_group_ids      = [local.group]
  iam_instance_profile        = local.creates_identities ? aws_iam_instance_profile.this[0].name : var.identities.monitoring
  user_data_base64            = base64encode(module.user_data.user_data)
  user_data_replace_on_change = true
  ebs_optimized               = true
  tags                        = merge(var.tags, { Name = local.name })

  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  root_block_device {
    encrypted   = true
    kms_key_id  = var.disk_key
    volume_type = "gp3"
    volume_size = local.uses_stock_image ? 16 : max(16, local.image_gib...)
    tags        = merge(var.tags, { Name = local.name })
  }
}

resource "aws_ebs_volume" "this" {
  #checkov:skip=CKV_AWS_189:The account's default key is sufficient for metrics.
  availability_zone = data.aws_subnet.this.availability_zone
  size              = var.disk_gib
  type              = "gp3"
  encrypted         = true
  kms_key_id        = var.disk_key
  tags              = merge(var.tags, { Name = "${local.name}-data" })

  lifecycle {
    # This value is unknown while the subnet changes, which must not replace the disk.
    ignore_changes = [availability_zone]
  }
}

resource "aws_volume_attachment" "this" {
  device_name                    = "/dev/sdf"
  instance_id                    = aws_instance.this.id
  volume_id                      = aws_ebs_volume.this.id
  stop_instance_before_detaching = true
}

# A machine that monitors one cluster. Its metrics are on a separate disk, so that the machine can be replaced.

data "aws_subnet" "this" {
  id = var.subnet_id
}

data "aws_ami" "this" {
  owners      = var.stock == null ? null : ["136693071363"] # Debian
  most_recent = var.stock != null

  filter {
    name   = var.stock == null ? "image-id" : "name"
    values = [var.stock == null ? var.image : "debian-13-${var.stock.is_arm ? "arm64" : "amd64"}-*"]
  }
}

data "aws_ec2_instance_type" "this" {
  count = var.stock == null ? 0 : 1

  instance_type = var.machine_type

  lifecycle {
    postcondition {
      condition     = contains(self.supported_architectures, var.stock.is_arm ? "arm64" : "x86_64")
      error_message = "The monitoring machine installs the brokers' package, which does not run on ${var.machine_type}. Set monitoring.machine_type to a type such as ${var.stock.is_arm ? "t4g" : "t3"}.small."
    }
  }
}

# A newer image of Debian must not replace the machine at an unrelated apply. A new package brings it along.
resource "terraform_data" "stock_image" {
  count = var.stock == null ? 0 : 1

  input            = data.aws_ami.this.id
  triggers_replace = [var.stock.package.sha256, var.stock.is_arm]

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  name     = "${var.name}-monitoring"
  group    = var.security_groups == null ? aws_security_group.this[0].id : var.security_groups.monitoring
  identity = "${var.name}-${var.region}-monitoring"

  watched_ports = merge([
    for name, watched in var.watched : {
      for port in watched.ports : "${name} ${port}" => { group = watched.group, port = port }
    }
  ]...)

  sns_configs = [
    for arn in var.alarm_receivers : {
      topic_arn = arn
      sigv4     = { region = var.region }
      # SNS refuses subjects of 100 characters, which the default one reaches.
      subject = "{{ .Status }}: {{ .GroupLabels.alertname }}"
    }
  ]

  policies = merge(var.policies, length(var.alarm_receivers) == 0 ? {} : {
    alerts = jsonencode({
      Version   = "2012-10-17"
      Statement = [{ Effect = "Allow", Action = "sns:Publish", Resource = var.alarm_receivers }]
    })
  })
}

module "user_data" {
  source = "../../user-data/monitoring"

  cluster        = var.name
  cluster_url    = var.cluster_url
  bootstrap_host = var.bootstrap_host
  disk           = "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_${replace(aws_ebs_volume.this.id, "-", "")}"
  receiver       = merge(var.receiver, { sns_configs = concat(try(var.receiver.sns_configs, []), local.sns_configs) })
  secret         = var.secret_command == null ? null : { command = var.secret_command }

  package          = var.stock == null ? null : var.stock.package
  units            = var.stock == null ? {} : var.stock.units
  node_exporters   = var.node_exporters
  share_dashboards = var.share_dashboards
}

resource "aws_security_group" "this" {
  # checkov:skip=CKV2_AWS_5:The machine gets this group through local.group, which checkov does not follow.
  count = var.security_groups == null ? 1 : 0

  name        = local.name
  description = "Monitoring of ${var.name}"
  vpc_id      = var.network_id
  tags        = merge(var.tags, { Name = local.name })

  # With this, its users move to one that is passed in before it is deleted.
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
  count = var.stock == null ? 0 : 1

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
  count = var.identities == null ? 1 : 0

  name                 = local.identity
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
  for_each = var.identities == null ? local.policies : {}

  name   = each.key
  role   = aws_iam_role.this[0].id
  policy = each.value
}

resource "aws_iam_instance_profile" "this" {
  count = var.identities == null ? 1 : 0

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
  ami                         = var.stock == null ? var.image : terraform_data.stock_image[0].input
  instance_type               = var.machine_type
  subnet_id                   = var.subnet_id
  vpc_security_group_ids      = [local.group]
  iam_instance_profile        = var.identities == null ? aws_iam_instance_profile.this[0].name : var.identities.monitoring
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
    volume_size = var.stock == null ? max(16, local.image_gib...) : 16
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

# A machine that forwards SSH connections to the brokers, and does nothing else.

data "aws_region" "this" {}

data "aws_ec2_instance_type" "this" {
  instance_type = var.machine_type
}

data "aws_ami" "this" {
  owners      = ["136693071363"] # Debian
  most_recent = true

  filter {
    name   = "name"
    values = ["debian-13-${contains(data.aws_ec2_instance_type.this.supported_architectures, "arm64") ? "arm64" : "amd64"}-*"]
  }
}

locals {
  creates_identities     = var.identities == null
  creates_security_group = var.security_groups == null

  name      = "${var.name}-jump-host"
  group     = local.creates_security_group ? aws_security_group.this[0].id : var.security_groups.jump_host
  region    = var.region == null ? data.aws_region.this.id : var.region
  role_name = "${var.name}-${local.region}-jump-host"

  # One entry if `dashboards` is set, otherwise none. The loop stands in for `!= null ? :`, whose result would be sensitive, and so
  # unusable in `for_each`, if the group's id is sensitive.
  dashboards_target = { for target in var.dashboards[*] : "dashboards" => target }

  ports_per_target = [for name, group in var.targets : { for port in var.ports : "${name} ${port}" => { group = group, port = port } }]

  # Each security group and port to which the machine forwards connections, by the name of the rule.
  forwarded = merge(local.dashboards_target, local.ports_per_target...)
}

module "user_data" {
  source = "../../user-data/jump-host"

  ssh_keys = var.ssh_keys
  ports    = concat(var.ports, var.dashboards[*].port)
  publish  = var.publish
}

resource "aws_security_group" "this" {
  # checkov:skip=CKV2_AWS_5:The machine gets this group through local.group, which checkov does not follow.
  count = local.creates_security_group ? 1 : 0

  name        = local.name
  description = "Jump host of ${var.name}"
  vpc_id      = var.network_id
  tags        = merge(var.tags, { Name = local.name })

  # When `security_groups` replaces this group, Terraform moves everything to the new group before it deletes this one.
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_vpc_security_group_ingress_rule" "ssh" {
  for_each = toset(var.cidrs)

  security_group_id = local.group
  description       = "SSH"
  ip_protocol       = "tcp"
  from_port         = 22
  to_port           = 22
  cidr_ipv4         = each.key
  tags              = var.tags
}

resource "aws_vpc_security_group_egress_rule" "targets" {
  for_each = local.forwarded

  security_group_id            = local.group
  description                  = each.key
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
  referenced_security_group_id = each.value.group
  tags                         = var.tags
}

resource "aws_vpc_security_group_ingress_rule" "targets" {
  for_each = local.forwarded

  security_group_id            = each.value.group
  description                  = "jump host"
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
  referenced_security_group_id = local.group
  tags                         = var.tags
}

resource "aws_vpc_security_group_egress_rule" "aws" {
  security_group_id = local.group
  description       = "the bucket, and updates of the system"
  ip_protocol       = "tcp"
  from_port         = 443
  to_port           = 443
  cidr_ipv4         = "0.0.0.0/0"
  tags              = var.tags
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
  count = local.creates_identities ? 1 : 0

  name   = "host-key"
  role   = aws_iam_role.this[0].id
  policy = var.policy
}

resource "aws_iam_instance_profile" "this" {
  count = local.creates_identities ? 1 : 0

  name = aws_iam_role.this[0].name
  role = aws_iam_role.this[0].name
  tags = var.tags
}

resource "aws_instance" "this" {
  #checkov:skip=CKV_AWS_126:It only forwards connections, so the basic metrics are sufficient.
  ami                         = data.aws_ami.this.id
  instance_type               = var.machine_type
  subnet_id                   = var.subnet_id
  vpc_security_group_ids      = [local.group]
  iam_instance_profile        = local.creates_identities ? aws_iam_instance_profile.this[0].name : var.identities.jump_host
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
    volume_size = 8
    tags        = merge(var.tags, { Name = local.name })
  }

  lifecycle {
    # A newer image of Debian must not replace the machine.
    ignore_changes = [ami]
  }
}

resource "aws_eip" "this" {
  instance = aws_instance.this.id
  domain   = "vpc"
  tags     = merge(var.tags, { Name = local.name })
}

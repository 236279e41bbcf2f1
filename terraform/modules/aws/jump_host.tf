# Optional access to the brokers from outside the network.

locals {
  jump_host_policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat(
      [{
        Sid      = "HostKey"
        Effect   = "Allow"
        Action   = ["s3:PutObject"]
        Resource = ["${local.bucket_arn}/${local.prefix}/public/jump_host.pub"]
      }],
      # To encrypt this object. It does not allow reading any.
      [for key in local.keys : {
        Sid       = "Key"
        Effect    = "Allow"
        Action    = ["kms:GenerateDataKey"]
        Resource  = [key]
        Condition = { StringEquals = { "kms:ViaService" = local.s3_service } }
      }],
    )
  })
}

module "jump_host" {
  source = "./jump_host"
  count  = var.jump_host == null ? 0 : 1

  name                 = var.name
  region               = local.region
  disk_key             = var.disk_key
  machine_type         = var.jump_host.machine_type
  network_id           = local.fixed.network_id
  subnet_id            = coalesce(var.jump_host.subnet_id, var.subnet_ids[0])
  ssh_keys             = var.jump_host.ssh_keys
  cidrs                = var.jump_host.cidrs
  identities           = var.identities
  security_groups      = var.security_groups
  permissions_boundary = var.permissions_boundary
  tags                 = var.tags

  publish = "${local.s3_request}\ns3 --upload-file \"$1\" '${local.s3_url}/${local.prefix}/public/jump_host.pub'"
  policy  = local.jump_host_policy

  targets = {
    brokers       = local.groups.brokers
    load_balancer = local.groups.load_balancer
  }
  ports      = [local.ports.clients, local.ports.operations]
  dashboards = local.share_dashboards ? { group = module.monitoring[0].security_group, port = local.ports.dashboards } : null
}

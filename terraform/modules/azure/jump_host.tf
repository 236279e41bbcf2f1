# A machine that forwards SSH connections to brokers and load balancer, for networks without a connection to the cluster's.

locals {
  jump_host_is_arm = can(regex(local.arm_type_pattern, module.inputs.jump_host.machine_type))
  jump_host_sku    = local.jump_host_is_arm ? local.stock_skus.arm : local.stock_skus.x86
}

module "jump_host" {
  source = "./jump-host"
  count  = module.inputs.jump_host == null ? 0 : 1

  name               = var.name
  prefix             = local.prefix
  identities         = module.inputs.identities
  security_groups    = var.security_groups
  disk_key           = local.disk_key
  resource_group     = local.resource_group
  subnet_id          = local.fixed.subnet_id
  zone_redundant     = length(var.zones) > 0
  machine_type       = module.inputs.jump_host.machine_type
  image              = merge(local.stock_image, { sku = local.jump_host_sku })
  encryption_at_host = var.encryption_at_host
  administrator      = local.administrator
  unused_ssh_key     = local.unused_ssh_key

  ssh_keys = module.inputs.jump_host.ssh_keys
  cidrs    = local.outermost_cidrs.jump_host
  targets = {
    ports         = [local.ports.clients, local.ports.operations]
    group_id      = azurerm_application_security_group.brokers.id
    load_balancer = azurerm_lb.this.private_ip_address
  }
  dashboards = local.share_dashboards ? { port = local.ports.dashboards, group_id = module.monitoring[0].group_id } : null

  bucket = {
    account      = local.account_name
    url          = "${local.account_url}/${local.bucket.container}"
    container_id = local.container_id
    network      = var.private_endpoint ? "VirtualNetwork" : "Storage"
  }
  request = local.storage_request
  tags    = var.tags
}

# `private_link` and `public_access` each give clients in other networks one address at which they reach all brokers.
# Each address serves only the port of its own listener.

locals {
  # With `!= null`, one sensitive attribute of the variable would make the firewall's rules sensitive, which `for_each` refuses.
  has_private_link  = length(local.private_listener) > 0
  has_public_access = length(local.public_listener) > 0

  # `private_link` alone adds an internal address. The Private Link service exists only if some subscription may connect to it.
  has_private_link_service = length(try(module.inputs.private_link.allowed, [])) > 0
  creates_nat_subnet       = local.has_private_link_service ? module.inputs.private_link.nat_subnet == null : false

  # Only connections through Private Link come from the NAT range. Clients in the network keep their own addresses.
  nat_cidrs = local.has_private_link_service ? [module.inputs.private_link.nat_cidr] : []
}

locals {
  # Each map has one entry if its variable is set, and none otherwise. With `? :`, a sensitive attribute such as `client_ca_pem`
  # would make the keys sensitive too, which `for_each` refuses.
  private_listener = { for link in module.inputs.private_link[*] : "private" => merge(link, { port = local.ports.private, proxy_protocol_from = local.nat_cidrs }) }
  public_listener  = { for access in module.inputs.public_access[*] : "public" => merge(access, { port = local.ports.public }) }

  listeners = merge(local.private_listener, local.public_listener)
}

locals {
  # The test of the rule's id keeps the address unknown until its frontend exists. The id is never empty, but it is unknown until
  # the rule is created. Without the test, the provider would plan the address of an added frontend as empty.
  private_address_once_created = !local.has_private_link ? null : one([
    for frontend in azurerm_lb.this.frontend_ip_configuration : frontend.private_ip_address
    if frontend.name == "private" && azurerm_lb_rule.one_address["private"].id != ""
  ])

  listener_addresses = {
    private = local.private_address_once_created
    public  = one(azurerm_public_ip.public[*].ip_address)
  }
}

resource "azurerm_lb_rule" "one_address" {
  for_each = toset(keys(local.listeners))

  name                           = each.key
  loadbalancer_id                = each.key == "public" ? azurerm_lb.public[0].id : azurerm_lb.this.id
  frontend_ip_configuration_name = each.key
  backend_address_pool_ids       = [each.key == "public" ? azurerm_lb_backend_address_pool.public[0].id : azurerm_lb_backend_address_pool.this.id]
  probe_id                       = each.key == "public" ? azurerm_lb_probe.public[0].id : azurerm_lb_probe.this.id
  protocol                       = "Tcp"
  frontend_port                  = local.ports[each.key]
  backend_port                   = local.ports[each.key]
  tcp_reset_enabled              = true
  idle_timeout_in_minutes        = 15
  disable_outbound_snat          = true
}

resource "azurerm_subnet" "private_link" {
  #checkov:skip=CKV2_AZURE_31:It has no machines. The brokers' own security group decides.
  count = local.creates_nat_subnet ? 1 : 0

  name                                          = "${var.name}-private-link"
  resource_group_name                           = regex("(?i)/resourceGroups/([^/]+)/", local.fixed.network_id)[0]
  virtual_network_name                          = basename(local.fixed.network_id)
  address_prefixes                              = local.nat_cidrs
  private_link_service_network_policies_enabled = false

  # When `nat_subnet` is set later, the service has to move to that subnet before Terraform deletes the module's subnet.
  lifecycle {
    create_before_destroy = true
  }
}

resource "azurerm_private_link_service" "this" {
  count = local.has_private_link_service ? 1 : 0

  name                                        = var.name
  resource_group_name                         = local.resource_group.name
  location                                    = local.resource_group.location
  load_balancer_frontend_ip_configuration_ids = ["${azurerm_lb.this.id}/frontendIPConfigurations/private"]
  visibility_subscription_ids                 = module.inputs.private_link.allowed
  auto_approval_subscription_ids              = module.inputs.private_link.allowed
  proxy_protocol_enabled                      = true
  tags                                        = var.tags

  nat_ip_configuration {
    name      = "first"
    subnet_id = one(concat(azurerm_subnet.private_link[*].id, module.inputs.private_link.nat_subnet[*].id))
    primary   = true
  }

  # Once the service exists, all health probes begin with a PROXY header. So the brokers have to be updated first.
  depends_on = [azurerm_linux_virtual_machine_scale_set.this]
}

resource "azurerm_public_ip" "public" {
  count = local.has_public_access ? 1 : 0

  name                = "${var.name}-public"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  allocation_method   = "Static"
  sku                 = "Standard"
  zones               = length(var.zones) > 0 ? ["1", "2", "3"] : null
  tags                = var.tags
}

resource "azurerm_lb" "public" {
  count = local.has_public_access ? 1 : 0

  name                = "${var.name}-public"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  sku                 = "Standard"
  tags                = var.tags

  frontend_ip_configuration {
    name                 = "public"
    public_ip_address_id = azurerm_public_ip.public[0].id
  }
}

resource "azurerm_lb_backend_address_pool" "public" {
  count = local.has_public_access ? 1 : 0

  name            = "brokers"
  loadbalancer_id = azurerm_lb.public[0].id

  # Azure refuses to delete a pool that is in use. This setting makes Terraform update the scale set first.
  lifecycle {
    create_before_destroy = true
  }
}

resource "azurerm_lb_probe" "public" {
  count = local.has_public_access ? 1 : 0

  name                = "ready"
  loadbalancer_id     = azurerm_lb.public[0].id
  protocol            = "Https"
  port                = local.ports.operations
  request_path        = "/readyz"
  interval_in_seconds = 5
  probe_threshold     = 2
}

# Shows a warning in each plan that changes `private_link.allowed` or deletes the service, because Terraform cannot disconnect
# endpoints that others own.
resource "terraform_data" "connected_endpoints" {
  count = local.has_private_link_service ? 1 : 0

  input = <<-EOT
    WARNING: Endpoints stay connected when their owner is removed from this list, and block the deletion of the service:
      ${join("\n  ", module.inputs.private_link.allowed)}
    Find and disconnect them:
      az network private-link-service show --resource-group ${local.resource_group.name} --name ${azurerm_private_link_service.this[0].name} --query privateEndpointConnections
      az network private-link-service connection delete --resource-group ${local.resource_group.name} --service-name ${var.name} --name NAME
  EOT
}

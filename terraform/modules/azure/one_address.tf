# Addresses at which clients of other networks reach all brokers. Each has only its listener's port.

locals {
  # Only connections through Private Link come from there. Clients in the network keep their own addresses.
  nat_cidrs = length(try(var.private_link.allowed, [])) > 0 ? [var.private_link.nat_cidr] : []

  listeners = merge(
    { for link in var.private_link[*] : "private" => merge(link, { port = local.ports.private, proxy_protocol_from = local.nat_cidrs }) },
    { for access in var.public_access[*] : "public" => merge(access, { port = local.ports.public }) },
  )
  addresses = {
    # The provider plans the address of an added frontend as empty. The id of its new rule makes it unknown instead.
    private = var.private_link == null ? null : one([
      for frontend in azurerm_lb.this.frontend_ip_configuration : frontend.private_ip_address
      if frontend.name == "private" && azurerm_lb_rule.one_address["private"].id != ""
    ])
    public = one(azurerm_public_ip.public[*].ip_address)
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
  count = length([for link in var.private_link[*] : link if length(link.allowed) > 0 && link.nat_subnet == null])

  name                                          = "${var.name}-private-link"
  resource_group_name                           = regex("(?i)/resourceGroups/([^/]+)/", local.fixed.network_id)[0]
  virtual_network_name                          = basename(local.fixed.network_id)
  address_prefixes                              = local.nat_cidrs
  private_link_service_network_policies_enabled = false

  # With this, the service moves to `nat_subnet` before this one is deleted.
  lifecycle {
    create_before_destroy = true
  }
}

resource "azurerm_private_link_service" "this" {
  count = length(local.nat_cidrs)

  name                                        = var.name
  resource_group_name                         = local.resource_group.name
  location                                    = local.resource_group.location
  load_balancer_frontend_ip_configuration_ids = ["${azurerm_lb.this.id}/frontendIPConfigurations/private"]
  visibility_subscription_ids                 = var.private_link.allowed
  auto_approval_subscription_ids              = var.private_link.allowed
  proxy_protocol_enabled                      = true
  tags                                        = var.tags

  nat_ip_configuration {
    name      = "first"
    subnet_id = one(concat(azurerm_subnet.private_link[*].id, var.private_link.nat_subnet[*].id))
    primary   = true
  }

  # From then on all health probes have a PROXY header, so the brokers come first.
  depends_on = [azurerm_linux_virtual_machine_scale_set.this]
}

resource "azurerm_public_ip" "public" {
  count = var.public_access == null ? 0 : 1

  name                = "${var.name}-public"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  allocation_method   = "Static"
  sku                 = "Standard"
  zones               = length(var.zones) > 0 ? ["1", "2", "3"] : null
  tags                = var.tags
}

resource "azurerm_lb" "public" {
  count = var.public_access == null ? 0 : 1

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
  count = var.public_access == null ? 0 : 1

  name            = "brokers"
  loadbalancer_id = azurerm_lb.public[0].id

  # Azure refuses to delete a pool that is in use. With this, Terraform updates the scale set first.
  lifecycle {
    create_before_destroy = true
  }
}

resource "azurerm_lb_probe" "public" {
  count = var.public_access == null ? 0 : 1

  name                = "ready"
  loadbalancer_id     = azurerm_lb.public[0].id
  protocol            = "Https"
  port                = local.ports.operations
  request_path        = "/readyz"
  interval_in_seconds = 5
  probe_threshold     = 2
}

# Terraform cannot disconnect the endpoints of others. A plan that changes the list or deletes the service shows this text.
resource "terraform_data" "connected_endpoints" {
  count = length(try(var.private_link.allowed, [])) > 0 ? 1 : 0

  input = <<-EOT
    WARNING: Endpoints stay connected when their owner is removed from this list, and block the deletion of the service:
      ${join("\n  ", var.private_link.allowed)}
    Find and disconnect them:
      az network private-link-service show --resource-group ${local.resource_group.name} --name ${azurerm_private_link_service.this[0].name} --query privateEndpointConnections
      az network private-link-service connection delete --resource-group ${local.resource_group.name} --service-name ${var.name} --name NAME
  EOT
}

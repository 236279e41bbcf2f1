# An optional NAT gateway for connections to the internet. Azure attaches it to the whole subnet, not just to the cluster's machines.

resource "azurerm_public_ip" "nat_gateway" {
  count = var.nat_gateway ? 1 : 0

  name                = "${var.name}-nat"
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  allocation_method   = "Static"
  sku                 = "Standard"
  tags                = var.tags
}

resource "azurerm_nat_gateway" "this" {
  count = var.nat_gateway ? 1 : 0

  name                = var.name
  resource_group_name = local.resource_group.name
  location            = local.resource_group.location
  tags                = var.tags
}

resource "azurerm_nat_gateway_public_ip_association" "this" {
  count = var.nat_gateway ? 1 : 0

  nat_gateway_id       = azurerm_nat_gateway.this[0].id
  public_ip_address_id = azurerm_public_ip.nat_gateway[0].id
}

resource "azurerm_subnet_nat_gateway_association" "this" {
  count = var.nat_gateway ? 1 : 0

  subnet_id      = local.fixed.subnet_id
  nat_gateway_id = azurerm_nat_gateway_public_ip_association.this[0].nat_gateway_id
}

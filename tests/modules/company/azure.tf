# What a company brings along on Azure.

provider "azurerm" {
  storage_use_azuread             = true
  resource_provider_registrations = "none"

  features {
    storage {
      data_plane_available = false
    }
  }
}

resource "azurerm_virtual_network" "own" {
  name                = "own"
  resource_group_name = "network"
  location            = "westeurope"
  address_space       = ["10.0.0.0/16"]
}

resource "azurerm_subnet" "own" {
  name                 = "own"
  resource_group_name  = "network"
  virtual_network_name = azurerm_virtual_network.own.name
  address_prefixes     = ["10.0.0.0/24"]
}

resource "azurerm_network_security_group" "own" {
  for_each = toset(["brokers", "jump_host", "monitoring"])

  name                = "own-${each.key}"
  resource_group_name = "network"
  location            = "westeurope"
}

mock_data "azurerm_client_config" {
  defaults = { subscription_id = "00000000-0000-0000-0000-000000000000", object_id = "aaaaaaaa-0000-0000-0000-000000000000" }
}

mock_resource "azurerm_storage_account" {
  defaults = { id = "/subscriptions/acme/resourceGroups/acme/providers/Microsoft.Storage/storageAccounts/made" }
}

mock_resource "azurerm_storage_container" {
  defaults = { id = "/subscriptions/acme/resourceGroups/acme/providers/Microsoft.Storage/storageAccounts/made/blobServices/default/containers/made" }
}

mock_resource "azurerm_private_endpoint" {
  defaults = { private_service_connection = { private_ip_address = "10.0.0.5" } }
}

mock_resource "azurerm_public_ip" {
  defaults = { id = "/subscriptions/acme/publicIPAddresses/made", ip_address = "203.0.113.20" }
}

mock_resource "azurerm_network_interface" {
  defaults = { id = "/subscriptions/acme/networkInterfaces/made", private_ip_address = "10.0.0.6" }
}

mock_resource "azurerm_lb" {
  defaults = { id = "/subscriptions/acme/loadBalancers/made", private_ip_address = "10.0.0.4" }
}

mock_resource "azurerm_lb_backend_address_pool" {
  defaults = { id = "/subscriptions/acme/backendAddressPools/made" }
}

mock_resource "azurerm_application_security_group" {
  defaults = { id = "/subscriptions/acme/applicationSecurityGroups/made" }
}

mock_resource "azurerm_user_assigned_identity" {
  defaults = {
    id           = "/subscriptions/acme/userAssignedIdentities/made"
    principal_id = "11111111-1111-1111-1111-111111111111"
    client_id    = "22222222-2222-2222-2222-222222222222"
  }
}

mock_resource "azurerm_role_definition" {
  defaults = { role_definition_resource_id = "/subscriptions/acme/roleDefinitions/made" }
}

mock_resource "azurerm_network_security_group" {
  defaults = { id = "/subscriptions/acme/networkSecurityGroups/made" }
}

mock_data "azurerm_resources" {
  defaults = { resources = [{ id = "made", name = "acme", type = "Microsoft.KeyVault/vaults", location = "westeurope", resource_group_name = "acme", tags = {} }] }
}

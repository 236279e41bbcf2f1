{% if region -%}
# Terraform's state is stored in this folder. To work with others, store it in an existing storage account: remove the # below, set the
# account and its container, and run `terraform init -migrate-state`.
#
# terraform {
#   backend "azurerm" {
#     storage_account_name = "myterraformstates"
#     container_name       = "states"
#     key                  = "{{ name }}.tfstate"
#     use_azuread_auth     = true
#   }
# }
{%- else -%}
# Stores Terraform's state in an existing storage account, so that several people can work with this configuration. Pass the account
# and its container:
#
#   terraform init -backend-config=storage_account_name=myterraformstates -backend-config=container_name=states
#
# Without this file the state is stored in this folder.
terraform {
  backend "azurerm" {
    key              = "{{ name }}.tfstate"
    use_azuread_auth = true
  }
}
{%- endif %}

terraform {
  # Terraform 1.11 is the first version with write-only attributes, which keep passwords out of plan and state.
  required_version = ">= 1.11"

  required_providers {
    azurerm = {
      source  = "hashicorp/azurerm"
      version = ">= 4.77, < 6.0"
    }
    http = {
      source  = "hashicorp/http"
      version = "~> 3.0"
    }
    lockgate = {
      # The provider comes from terraform.d/ in this folder, never from a registry: the host in its address cannot exist. If
      # `terraform init` tries to reach that host, see "Work with others" in README.md.
      source = "{{ provider }}"
    }
  }
}

# Azure's provider needs the id of the subscription:
#
#   export ARM_SUBSCRIPTION_ID="$(az account show --query id --output tsv)"
provider "azurerm" {
  subscription_id = var.subscription_id
  # The storage account accepts no keys, only identities.
  storage_use_azuread = true

  # Registers the Azure services that a new subscription does not have yet. If you may not register them, ask an administrator to do
  # so, and empty the list.
  resource_provider_registrations = "none"
  resource_providers_to_register  = ["Microsoft.Compute", "Microsoft.Insights", "Microsoft.ManagedIdentity", "Microsoft.Network", "Microsoft.Storage"]

  features {
    storage {
      # The storage account may not be accessible yet when it is created.
      data_plane_available = false
    }
  }
}

# The provider waits until the cluster is ready, so one apply can create both the cluster and its topics.
provider "lockgate" {
  cluster = terraform_data.cluster_url.output
  ssh     = !local.jump_host ? null : { host = module.cluster.ssh_host, private_key_file = local.ssh_key }
}

# If this folder has no file named ssh_key, the provider uses LOCKGATE_SSH_PRIVATE_KEY, the SSH agent or ~/.ssh.
locals {
  ssh_key = fileexists("${path.module}/ssh_key") ? "${path.module}/ssh_key" : null
}

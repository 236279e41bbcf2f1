terraform {
  # Terraform 1.11 is the first version with write-only attributes, which keep passwords out of plan and state.
  required_version = ">= 1.11"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 6.56, < 7.0"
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

provider "aws" {
  region = var.region
}

# The provider waits until the cluster is ready, so one apply can create both the cluster and its topics.
provider "lockgate" {
  cluster = module.cluster.cluster_url
  ssh     = !local.jump_host ? null : { host = module.cluster.ssh_host, private_key_file = local.ssh_key }
}

# If this folder has no file named ssh_key, the provider uses LOCKGATE_SSH_PRIVATE_KEY, the SSH agent or ~/.ssh.
locals {
  ssh_key = fileexists("${path.module}/ssh_key") ? "${path.module}/ssh_key" : null
}

# Machines of Hetzner Cloud

terraform {
  required_providers {
    hcloud = {
      source = "hetznercloud/hcloud"
    }
    lockgate = {
      source = "lockgate.invalid/lockgate/lockgate"
    }
  }
}

variable "bucket_credentials" {
  description = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY of a user who may use the bucket."
  type        = map(string)
  sensitive   = true
  ephemeral   = true
}

resource "hcloud_ssh_key" "admin" {
  name       = "admin"
  public_key = file("~/.ssh/id_ed25519.pub")
}

resource "hcloud_server" "broker" {
  for_each = { kafka-1 = "fsn1", kafka-2 = "nbg1", kafka-3 = "hel1" }

  name        = each.key
  location    = each.value
  server_type = "cx23"
  image       = "debian-13"
  ssh_keys    = [hcloud_ssh_key.admin.id]

  lifecycle {
    # Terraform then deletes a server after its broker has handed over its shards.
    create_before_destroy = true
  }
}

provider "lockgate" {
  alias = "hosts"
}

resource "lockgate_fleet" "events" {
  provider = lockgate.hosts
  cluster  = "s3://acme-events/prod"

  hosts = {
    for name, server in hcloud_server.broker : name => {
      address    = server.ipv4_address
      zone       = server.location
      machine_id = server.id
    }
  }

  ssh = {
    user             = "root"
    private_key_file = "~/.ssh/id_ed25519"
    new_hosts        = "pin"
  }

  config = {
    "cluster.acknowledge" = "journal"
  }

  environment         = var.bucket_credentials
  environment_version = 1 # raise it to set new credentials
}

provider "lockgate" {
  cluster = lockgate_fleet.events.cluster
}

# One broker for testing, in its own network.

module "network" {
  source = "../../../modules/aws/network"

  name         = "lockgate-smallest"
  zone_count   = 1
  machine_type = "t3.small"
}

module "cluster" {
  source = "../../../modules/aws"

  name            = "smallest"
  package         = var.package
  image           = var.image
  network_id      = module.network.network_id
  subnet_ids      = module.network.subnet_ids
  route_table_ids = module.network.route_table_ids
  broker_count    = 1
  machine_type    = "t3.small"
  client_cidrs    = [module.network.cidr]

  jump_host = {
    ssh_keys = [file(pathexpand(var.ssh_key))]
    cidrs    = ["${chomp(data.http.caller.response_body)}/32"]
    # AWS's free plan does not allow the default type.
    machine_type = "t3.micro"
  }

  # With more than one broker, producers wait for the brokers' disks instead of the bucket.
  settings = {
    "cluster.acknowledge" = "journal"
  }

  # For testing: `terraform destroy` also deletes the records.
  deletion_protection = false
}

# The apply waits until all brokers run the new package and settings, and fails if they do not.
resource "lockgate_rollout" "cluster" {
  revision = module.cluster.rollout.revision
  version  = module.cluster.rollout.version
  brokers  = module.cluster.rollout.brokers

  protection = module.cluster.protection
}

# The public address of the machine that runs Terraform.
data "http" "caller" {
  url = "https://checkip.amazonaws.com"
}

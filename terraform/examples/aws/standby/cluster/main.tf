# One small broker on its own bucket, which mirrors the primary. A plan reads nothing in the primary's region.

data "terraform_remote_state" "link" {
  backend = "local"

  config = {
    path = "../link/terraform.tfstate"
  }
}

locals {
  link = data.terraform_remote_state.link.outputs
}

module "cluster" {
  source = "../../../../modules/aws"

  name            = "standby"
  package         = var.package
  image           = var.image
  network_id      = local.link.network.id
  subnet_ids      = local.link.network.subnet_ids
  route_table_ids = local.link.network.route_table_ids
  broker_count    = var.broker_count
  machine_type    = var.machine_type
  jump_host       = var.jump_host
  monitoring      = var.monitoring_image == null ? null : { image = var.monitoring_image }
  alarm_receivers = var.alarm_receivers

  # The primary's brokers are clients on the way back.
  client_cidrs   = distinct(concat([local.link.network.cidr, local.link.primary.cidr], var.client_cidrs))
  mirror_sources = [{ cidr = local.link.primary.cidr }]

  # As in the primary. The journal begins with the second broker.
  settings = {
    "cluster.flush_interval_ms" = 250
    "cluster.acknowledge"       = "journal"
  }
}

# The apply waits until all brokers run the new package and settings, and fails if they do not.
resource "lockgate_rollout" "cluster" {
  revision = module.cluster.rollout.revision
  version  = module.cluster.rollout.version
  brokers  = module.cluster.rollout.brokers

  protection = module.cluster.protection
}

resource "lockgate_mirror" "standby" {
  name = "standby"

  source = {
    bootstrap_servers = local.link.primary.bootstrap_servers
    tls               = { ca_pem = local.link.primary.ca_pem }

    sasl = {
      username            = local.link.primary.username
      password_wo         = var.mirror_password
      password_wo_version = var.password_version
    }
  }

  topics  = ["*"]
  groups  = ["*"]
  schemas = true
}

# Users and ACLs are not mirrored. These are the primary's, and the user for the way back.

locals {
  acls = {
    producer_writes_orders = { user = "orders-producer", type = "Topic", name = "orders", operations = ["Describe", "Write"] }
    consumer_reads_orders  = { user = "orders-consumer", type = "Topic", name = "orders", operations = ["Describe", "Read"] }
    consumer_groups        = { user = "orders-consumer", type = "Group", name = "orders-", pattern = "Prefixed", operations = ["Describe", "Read"] }
    mirror_reads_topics    = { user = "mirror", type = "Topic", name = "*", operations = ["Read", "DescribeConfigs"] }
    mirror_reads_offsets   = { user = "mirror", type = "Group", name = "*", operations = ["Describe"] }
  }
  passwords = { orders-producer = var.producer_password, orders-consumer = var.consumer_password, mirror = var.mirror_password }
}

resource "lockgate_user" "this" {
  for_each = toset(values(local.acls)[*].user)

  username            = each.key
  password_wo         = local.passwords[each.key]
  password_wo_version = var.password_version
}

resource "lockgate_acl" "this" {
  for_each = local.acls

  principal     = "User:${lockgate_user.this[each.value.user].username}"
  resource_type = each.value.type
  resource_name = each.value.name
  pattern_type  = try(each.value.pattern, "Literal")
  operations    = each.value.operations
}

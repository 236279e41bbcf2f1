# Brokers in three zones, monitoring, topics, users and ACLs, all created by one apply.

data "terraform_remote_state" "foundation" {
  backend = "local"

  config = {
    path = "../foundation/terraform.tfstate"
  }
}

data "azurerm_client_config" "this" {}

locals {
  foundation = data.terraform_remote_state.foundation.outputs
}

module "cluster" {
  source = "../../../../modules/azure"

  name            = "events"
  resource_group  = local.foundation.resource_group
  image           = var.image
  network_id      = local.foundation.network.id
  subnet_id       = local.foundation.network.subnet_id
  bucket          = local.foundation.bucket
  broker_count    = var.broker_count
  autoscaling     = var.autoscaling
  client_cidrs    = concat([local.foundation.network.cidr], var.client_cidrs)
  monitoring      = { image = var.monitoring_image, receiver = var.alert_receiver, secret = var.alert_secret }
  alarm_receivers = var.alarm_receivers
  shell_access    = true
  jump_host       = var.jump_host

  # Each busy shard costs requests, so the flush interval is longer than the default.
  settings = {
    "cluster.flush_interval_ms" = 250
    "cluster.acknowledge"       = "journal"
  }
}

# The identity that creates the cluster. It keeps its role when another one runs Terraform.
resource "terraform_data" "creator" {
  input = data.azurerm_client_config.this.object_id

  lifecycle {
    ignore_changes = [input]
  }
}

# Identities that may administer the cluster. Owners of the subscription need the role too.
resource "azurerm_role_assignment" "operators" {
  for_each = toset(concat([terraform_data.creator.input], var.operators))

  scope                = module.cluster.policies.operator.scope
  role_definition_name = module.cluster.policies.operator.role_definition_name
  condition            = module.cluster.policies.operator.condition
  condition_version    = module.cluster.policies.operator.condition_version
  principal_id         = each.key
}

# Deleting topics, users and ACLs needs the administrator's role, so the role assignments are deleted after them.
resource "terraform_data" "cluster_url" {
  input      = module.cluster.cluster_url
  depends_on = [azurerm_role_assignment.operators]
}

# The apply waits until all brokers run the new package and settings, and fails if they do not.
resource "lockgate_rollout" "cluster" {
  revision = module.cluster.rollout.revision
  version  = module.cluster.rollout.version
  brokers  = module.cluster.rollout.brokers

  protection = module.cluster.protection
}

resource "lockgate_topic" "orders" {
  name       = "orders"
  partitions = 12

  config = {
    "retention.ms" = 7 * 24 * 60 * 60 * 1000 # a week
  }
}

resource "lockgate_user" "producer" {
  username            = "orders-producer"
  password_wo         = var.producer_password
  password_wo_version = var.password_version
}

resource "lockgate_user" "consumer" {
  username            = "orders-consumer"
  password_wo         = var.consumer_password
  password_wo_version = var.password_version
}

resource "lockgate_acl" "producer_writes_orders" {
  principal     = "User:${lockgate_user.producer.username}"
  resource_type = "Topic"
  resource_name = lockgate_topic.orders.name
  operations    = ["Describe", "Write"]
}

resource "lockgate_acl" "consumer_reads_orders" {
  principal     = "User:${lockgate_user.consumer.username}"
  resource_type = "Topic"
  resource_name = lockgate_topic.orders.name
  operations    = ["Describe", "Read"]
}

resource "lockgate_acl" "consumer_groups" {
  principal     = "User:${lockgate_user.consumer.username}"
  resource_type = "Group"
  resource_name = "orders-"
  pattern_type  = "Prefixed"
  operations    = ["Describe", "Read"]
}

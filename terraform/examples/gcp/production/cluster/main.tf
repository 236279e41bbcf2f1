# Brokers in three zones, monitoring, topics, users and ACLs, all created by one apply.

data "terraform_remote_state" "foundation" {
  backend = "local"

  config = {
    path = "../foundation/terraform.tfstate"
  }
}

locals {
  foundation = data.terraform_remote_state.foundation.outputs
}

module "cluster" {
  source = "../../../../modules/gcp"

  name            = "events"
  image           = var.image
  subnet_id       = local.foundation.subnet.id
  bucket          = local.foundation.bucket
  broker_count    = var.broker_count
  autoscaling     = var.autoscaling
  client_cidrs    = concat([local.foundation.subnet.cidr], var.client_cidrs)
  monitoring      = { image = var.monitoring_image, receiver = var.alert_receiver, secret = var.alert_secret }
  alarm_receivers = var.alarm_receivers
  jump_host       = var.jump_host
  shell_access    = true

  # Each busy shard costs requests, so the flush interval is longer than the default. Producers wait for the flush.
  settings = {
    "cluster.flush_interval_ms" = 250
  }
}

# Identities that administer the cluster and run Terraform.
resource "google_storage_bucket_iam_member" "operators" {
  for_each = toset(var.operators)

  bucket = module.cluster.policies.operator.bucket
  role   = module.cluster.policies.operator.role
  member = each.value

  condition {
    title      = module.cluster.policies.operator.condition.title
    expression = module.cluster.policies.operator.condition.expression
  }

  # Another condition replaces the binding while Terraform needs it.
  lifecycle {
    create_before_destroy = true
  }
}

# Deleting topics, users and ACLs needs the administrator's role, so it is revoked after them.
resource "terraform_data" "cluster_url" {
  input      = module.cluster.cluster_url
  depends_on = [google_storage_bucket_iam_member.operators]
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

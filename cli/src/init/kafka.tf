# The apply waits until all brokers run the new package and settings, and fails if they do not.
resource "lockgate_rollout" "cluster" {
  revision = module.cluster.rollout.revision
  version  = module.cluster.rollout.version
  brokers  = module.cluster.rollout.brokers

  # While the module has deletion_protection, a plan that would delete the cluster fails, even if the module's block is removed or renamed.
  protection = module.cluster.protection
}

# Topics, users and ACLs. Add yours here.

resource "lockgate_topic" "orders" {
  name       = "orders"
  partitions = 12

  deletion_protection = var.deletion_protection
}

resource "lockgate_user" "orders" {
  username            = "orders"
  password_wo         = var.orders_password
  password_wo_version = 1 # raise it to set another password
}

resource "lockgate_acl" "orders" {
  principal     = "User:${lockgate_user.orders.username}"
  resource_type = "Topic"
  resource_name = lockgate_topic.orders.name
  operations    = ["Describe", "Read", "Write"]
}

resource "lockgate_acl" "orders_groups" {
  principal     = "User:${lockgate_user.orders.username}"
  resource_type = "Group"
  resource_name = "orders"
  pattern_type  = "Prefixed"
  operations    = ["Describe", "Read"]
}

# An alert fires if the group's oldest unread record is older than alert.max.lag.ms.
# Give each group a limit that suits it, such as 26 hours for a nightly job.
resource "lockgate_group_config" "orders" {
  group  = "orders"
  config = { "alert.max.lag.ms" = 15 * 60 * 1000 }
}

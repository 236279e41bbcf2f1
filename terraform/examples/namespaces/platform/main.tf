# The platform team creates users and namespaces. All that is inside a namespace is up to its owners.

resource "lockgate_user" "all" {
  for_each            = toset(["payments-ci", "payments-app", "search-ci"])
  username            = each.key
  password_wo         = var.passwords[each.key]
  password_wo_version = 1
}

resource "lockgate_namespace" "payments" {
  prefix = "payments."
  owners = ["Group:okta:payments-admins", "User:payments-ci"]
  limits = { partitions = 500, groups = 200, transactional_ids = 1000 }

  topics = {
    name_pattern = "payments\\.[a-z0-9-]+"
    # Kafka Streams chooses the names and configs of its internal topics. The second pattern is for foreign key joins.
    exempt = [".*-(changelog|repartition)", ".*-(subscription|SUBSCRIPTION)-.+-topic"]
    configs = {
      "retention.ms"   = { max = 30 * 24 * 60 * 60 * 1000 }
      "cleanup.policy" = { one_of = ["delete", "compact"] }
    }
  }
}

# This team had topics before. `lockgate namespace violations` lists what it has to change.
resource "lockgate_namespace" "search" {
  prefix      = "search."
  owners      = ["User:search-ci"]
  limits      = { partitions = 100 }
  topics      = { configs = { "retention.ms" = { max = 24 * 60 * 60 * 1000 } } }
  report_only = true
}

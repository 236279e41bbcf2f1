resource "lockgate_namespace" "payments" {
  prefix = "payments."
  owners = ["Group:okta:payments-admins", "User:payments-ci"]
  limits = { partitions = 500, groups = 200, transactional_ids = 1000 }

  topics = {
    name_pattern = "payments\\.[a-z0-9-]+\\.v[0-9]+"
    exempt       = [".*-(changelog|repartition)", ".*-(subscription|SUBSCRIPTION)-.+-topic"]
    configs = {
      "retention.ms"   = { max = 2592000000 }
      "cleanup.policy" = { one_of = ["delete", "compact"] }
    }
  }
}

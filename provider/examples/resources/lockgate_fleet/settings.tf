# Settings of the brokers, and a package

resource "lockgate_fleet" "events" {
  cluster = "s3://acme-events/prod"
  package = "packages/lockgate_VERSION_amd64.deb"

  hosts = {
    kafka-1 = { address = "admin@kafka-1.example" }
    kafka-2 = { address = "admin@kafka-2.example" }
  }

  ssh = {
    jump_hosts = ["admin@bastion.example"]
  }

  config = {
    "cluster.acknowledge"         = "journal"
    "limits.connections"          = 5000
    "super_users"                 = jsonencode(["User:admin", "User:terraform", "User:ops"])
    "topic_defaults.retention.ms" = 24 * 60 * 60 * 1000
  }
}

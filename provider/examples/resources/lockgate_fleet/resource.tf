# This block needs no cluster: the fleet creates it.
provider "lockgate" {
  alias = "hosts"
}

resource "lockgate_fleet" "events" {
  provider = lockgate.hosts
  cluster  = "s3://acme-events/prod"

  hosts = {
    kafka-1 = { address = "root@10.0.1.11", zone = "a" }
    kafka-2 = { address = "root@10.0.2.11", zone = "b" }
    kafka-3 = { address = "root@10.0.3.11", zone = "c" }
  }

  config = {
    "cluster.acknowledge" = "journal"
  }
}

provider "lockgate" {
  cluster = lockgate_fleet.events.cluster
}

resource "lockgate_topic" "orders" {
  name       = "orders"
  partitions = 12
}

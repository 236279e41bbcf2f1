# Members of this group may pause for a minute before their partitions go to others.
resource "lockgate_group_config" "billing" {
  group = "billing"

  config = {
    "consumer.session.timeout.ms"    = 60000
    "consumer.heartbeat.interval.ms" = 10000
  }
}

# Members of this group may pause for a minute before their partitions go to others.
resource "lockgate_group_config" "billing" {
  group = "billing"

  config = {
    "consumer.session.timeout.ms"    = 60000
    "consumer.heartbeat.interval.ms" = 10000
  }
}

# A share group that tries a record three times, and then writes it to a topic with `errors.deadletterqueue.group.enable`.
resource "lockgate_group_config" "thumbnails" {
  group = "thumbnails"

  config = {
    "share.auto.offset.reset"                   = "earliest"
    "share.delivery.count.limit"                = 3
    "errors.deadletterqueue.topic.name"         = "dlq.thumbnails"
    "errors.deadletterqueue.copy.record.enable" = true
  }
}

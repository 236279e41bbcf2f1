# A share group with dead letters

# A record is tried three times. The topic for dead letters needs `errors.deadletterqueue.group.enable`.
resource "lockgate_group_config" "thumbnails" {
  group = "thumbnails"

  config = {
    "share.auto.offset.reset"                   = "earliest"
    "share.delivery.count.limit"                = 3
    "errors.deadletterqueue.topic.name"         = "dlq.thumbnails"
    "errors.deadletterqueue.copy.record.enable" = true
  }
}

# The limits apply to all brokers together; on Apache Kafka, to each broker.
# A client that exceeds them is throttled, and gets no error.
resource "lockgate_quota" "billing" {
  user               = "billing"
  producer_byte_rate = 5 * 1024 * 1024
  consumer_byte_rate = 10 * 1024 * 1024
}

data "lockgate_cluster" "this" {}

output "cluster_id" {
  description = "Id of the cluster."
  value       = data.lockgate_cluster.this.id
}

output "bootstrap_servers" {
  description = "Bootstrap servers for Kafka clients."
  value       = join(",", data.lockgate_cluster.this.bootstrap_servers)
}

output "topic" {
  description = "Topic that the producer writes and the consumer reads."
  value       = lockgate_topic.orders.name
}

output "producer" {
  description = "Name of the user that writes."
  value       = lockgate_user.producer.username
}

output "consumer" {
  description = "Name of the user that reads."
  value       = lockgate_user.consumer.username
}

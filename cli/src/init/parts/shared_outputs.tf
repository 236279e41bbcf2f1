output "cluster_url" {
  description = "URL of the cluster, for lockgate --cluster."
  value       = module.cluster.cluster_url
}

output "bootstrap_servers" {
  description = "Addresses for Kafka clients."
  value       = join(",", module.cluster.bootstrap_servers)
}

output "ca_certificate" {
  description = "URL of the CA certificate that clients have to trust."
  value       = module.cluster.ca_certificate
}

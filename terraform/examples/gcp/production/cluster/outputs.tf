output "cluster_url" {
  description = "URL of the cluster."
  value       = module.cluster.cluster_url
}

output "bootstrap_servers" {
  description = "Bootstrap servers for Kafka clients."
  value       = join(",", module.cluster.bootstrap_servers)
}

output "ssh_host" {
  description = "Jump host, for lockgate --ssh, or null."
  value       = module.cluster.ssh_host
}

output "policies" {
  description = "Arguments for IAM members of the bucket, for operators and for clients."
  value       = module.cluster.policies
}

output "group" {
  description = "Name of the managed instance group with the brokers."
  value       = module.cluster.group
}

output "monitoring" {
  description = "Name of the monitoring machine."
  value       = module.cluster.monitoring
}

output "cluster_url" {
  description = "URL of the cluster."
  value       = module.cluster.cluster_url
}

output "bootstrap_servers" {
  description = "Bootstrap servers for Kafka clients in the network."
  value       = join(",", module.cluster.bootstrap_servers)
}

output "ssh_host" {
  description = "Jump host for lockgate --ssh."
  value       = module.cluster.ssh_host
}

output "group" {
  description = "Name of the auto scaling group with the broker."
  value       = module.cluster.group
}

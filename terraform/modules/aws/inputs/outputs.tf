output "autoscaling" {
  value = var.autoscaling
}

output "mirror_sources" {
  value = var.mirror_sources
}

output "cloud_identities" {
  value = var.cloud_identities
}

output "dns" {
  value = var.dns
}

output "jump_host" {
  value = var.jump_host
}

output "bucket" {
  value = var.bucket
}

output "monitoring" {
  value = var.monitoring
}

output "private_link" {
  value = var.private_link
}

output "public_access" {
  value = var.public_access
}

output "http_proxy" {
  value = var.http_proxy
}

output "backup" {
  value = var.backup
}

# See "Backup and restore" in README.md.

variable "backup" {
  description = "Copies restore points to a second bucket: {} or { keep = 48, interval_minutes = 60 }."
  type        = any
  default     = null
}

variable "restore_number" {
  description = "Number of the restore. Raise it in terraform.tfvars for each restore, and keep the new value afterwards, because it is part of the cluster's URL."
  type        = number
  default     = 0
}

variable "empty_start_number" {
  description = "Set it to a new restore_number to start an empty cluster instead of restoring one, and keep the value afterwards."
  type        = number
  default     = 0
}

variable "restoring" {
  description = "Removes all brokers, as the first step of a restore."
  type        = bool
  default     = false
}

output "backup_url" {
  description = "URL of the backup, or null."
  value       = module.cluster.backup_url
}

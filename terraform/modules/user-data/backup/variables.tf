variable "cluster_url" {
  description = "URL of the cluster whose restore points are copied."
  type        = string
}

variable "backup_url" {
  description = "URL of the backup to which the restore points are copied."
  type        = string
}

variable "backup" {
  description = "How many restore points the backup keeps, whether its bucket is immutable, and the minutes between two copies."
  type        = object({ keep = number, immutable = optional(bool, false), interval_minutes = optional(number) })

  validation {
    condition     = can(regex("^[1-9][0-9]*$", var.backup.keep)) && coalesce(var.backup.interval_minutes, 1) >= 1
    error_message = "backup.keep must be an integer of at least 1, and backup.interval_minutes at least 1."
  }
}

variable "settings" {
  description = "Settings of the brokers, from which the module reads the interval between restore points."
  type        = any

  validation {
    condition     = try(var.settings["cluster.backup_interval_ms"] > 0, false)
    error_message = "backup needs restore points to copy. Add \"cluster.backup_interval_ms\" = 3600000 to settings."
  }
}

variable "report" {
  description = "Shell commands that report the backup's age. They get the age in seconds as \"$1\", and the alarm's threshold as \"$max_age\"."
  type        = string
}

variable "before" {
  description = "Shell commands that run at the start of the copy script."
  type        = list(string)
  default     = []
}

variable "package" {
  description = "Lockgate's package, which the machine installs. Leave it null if the image already contains Lockgate."
  type        = object({ download = string, sha256 = string })
  default     = null
}

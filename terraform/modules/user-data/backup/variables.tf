variable "cluster_url" {
  description = "Source of the copies."
  type        = string
}

variable "backup_url" {
  description = "Target of the copies."
  type        = string
}

variable "backup" {
  description = "The schedule."
  type        = object({ keep = number, immutable = optional(bool, false), interval_minutes = optional(number) })

  validation {
    condition     = can(regex("^[1-9][0-9]*$", var.backup.keep)) && coalesce(var.backup.interval_minutes, 1) >= 1
    error_message = "backup.keep must be an integer of at least 1, and backup.interval_minutes at least 1."
  }
}

variable "settings" {
  description = "Settings of the brokers."
  type        = any

  validation {
    condition     = try(var.settings["cluster.backup_interval_ms"] > 0, false)
    error_message = "backup needs restore points to copy. Add \"cluster.backup_interval_ms\" = 3600000 to settings."
  }
}

variable "report" {
  description = "Shell commands that report the age \"$1\" in seconds. \"$max_age\" is its limit."
  type        = string
}

variable "before" {
  description = "Shell commands that run first."
  type        = list(string)
  default     = []
}

variable "package" {
  description = "Package to install, unless the image has the program."
  type        = object({ download = string, sha256 = string })
  default     = null
}

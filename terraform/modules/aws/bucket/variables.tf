variable "name" {
  description = "Globally unique name of the bucket."
  type        = string
}

variable "deletion_protection" {
  description = "Whether the bucket is protected from deletion."
  type        = bool
  default     = true
}

variable "version_retention_days" {
  description = "Number of days for which deleted and overwritten objects can be restored. Their storage is charged for that time."
  type        = number
  default     = 3

  validation {
    condition     = var.version_retention_days >= 1 && floor(var.version_retention_days) == var.version_retention_days
    error_message = "version_retention_days must be an integer of at least 1."
  }
}

variable "tags" {
  description = "Tags of all created resources."
  type        = map(string)
  default     = {}
}

variable "shared_with" {
  description = "ARNs of roles or users of other accounts that may read, write and delete objects, but not their old versions."
  type        = list(string)
  default     = []
}

variable "name" {
  description = "Globally unique name of the storage account."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]{3,24}$", var.name))
    error_message = "name must be 3 to 24 lower-case letters and digits."
  }
}

variable "resource_group" {
  description = "Resource group, with its name and location."
  type        = any
}

variable "zone_redundant" {
  description = "Whether the storage is zone-redundant. Set it to false in regions without zones, or for testing."
  type        = bool
  default     = true
}

variable "premium" {
  description = "Whether to use premium block blobs, which respond within milliseconds and cost more. They are zone-redundant in some regions only. This cannot be changed later."
  type        = bool
  default     = false
}

variable "operator_cidrs" {
  description = "Public addresses and networks from which operators and Terraform connect, or [\"0.0.0.0/0\"] for all. They also need a role. Without any, the bucket can be reached through private endpoints only."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for cidr in var.operator_cidrs : can(cidrnetmask(length(split("/", cidr)) == 1 ? "${cidr}/32" : cidr))])
    error_message = "Each item must be an IPv4 address or CIDR block, such as 203.0.113.7 or 203.0.113.0/24."
  }
}

variable "deletion_protection" {
  description = "Whether the bucket is protected from deletion."
  type        = bool
  default     = true
}

variable "management_lock" {
  description = "Whether `deletion_protection` also creates a management lock, which needs the role Owner or User Access Administrator. Without the lock, renaming or removing the module's block deletes the bucket."
  type        = bool
  default     = true
  nullable    = false
}

variable "version_retention_days" {
  description = "Time for which deleted and overwritten objects can be restored, in days. They are charged until then."
  type        = number
  default     = 3

  validation {
    condition     = var.version_retention_days >= 1 && var.version_retention_days <= 365 && floor(var.version_retention_days) == var.version_retention_days
    error_message = "version_retention_days must be an integer from 1 to 365."
  }
}

variable "tags" {
  description = "Tags of all created resources."
  type        = map(string)
  default     = {}
}

variable "key" {
  description = "Id of a key in a vault, and of a user-assigned identity that may use it. By default Azure's own keys."
  type        = any
  default     = null
}

variable "restored_id" {
  description = "Id of a lost account that is being created again. Without it, deletion protection refuses that step."
  type        = string
  default     = null
}

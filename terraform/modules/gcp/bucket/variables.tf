variable "name" {
  description = "Globally unique name of the bucket."
  type        = string

  validation {
    condition     = !startswith(var.name, "goog") && !strcontains(var.name, "google")
    error_message = "name must not begin with goog or contain google, which Google reserves."
  }
}

variable "region" {
  description = "Region of the bucket, the same as the brokers'."
  type        = string
}

variable "key" {
  description = "Id of a Cloud KMS key for encryption. The project's service agent of Cloud Storage needs permission to use it."
  type        = string
  default     = null
}

variable "deletion_protection" {
  description = "Whether the bucket is protected from deletion while it is not empty."
  type        = bool
  default     = true
}

variable "version_retention_days" {
  description = "Time for which deleted and overwritten objects can be restored, in days. They are charged until then."
  type        = number
  default     = 3

  validation {
    condition     = var.version_retention_days >= 1 && floor(var.version_retention_days) == var.version_retention_days
    error_message = "version_retention_days must be an integer of at least 1."
  }
}

variable "tags" {
  description = "Labels of the bucket."
  type        = map(string)
  default     = {}
}

variable "exclude_editors" {
  description = "Whether the project's editors, and so its default service accounts, lose their access to the bucket. The bucket holds the CA's private key. Whoever applies this first becomes Storage Admin of the bucket."
  type        = bool
  default     = true
  nullable    = false
}

variable "admins" {
  description = "IAM members that become Storage Admin of the bucket before editors are excluded."
  type        = list(string)
  default     = []
}

variable "restoring" {
  description = "Whether a restore is in progress, during which the bucket may be missing and is then created again."
  type        = bool
  default     = false
}

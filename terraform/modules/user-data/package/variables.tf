variable "package" {
  description = "A shell command that downloads the package to the file \"$1\", and its SHA-256 checksum."
  type        = object({ download = string, sha256 = string })
}

variable "before" {
  description = "Shell commands that run before the package is installed."
  type        = list(string)
  default     = []
}

variable "after" {
  description = "Shell commands that run after the package is installed. If they exit with status 64, the installation is not retried."
  type        = list(string)
  default     = []
}

variable "region" {
  description = "Region of all resources."
  type        = string
  default     = "eu-central-1"
}

variable "package" {
  description = "Path of the broker's package (.deb) for x86-64, which is installed on the Debian image. Not needed with `image`."
  type        = string
  default     = null
}

variable "image" {
  description = "Id of an AMI in that region with the broker, built with Packer."
  type        = string
  default     = null
}

variable "ssh_key" {
  description = "File with the public SSH key that may use the jump host."
  type        = string
  default     = "~/.ssh/id_ed25519.pub"
}

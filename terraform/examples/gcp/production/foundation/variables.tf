variable "project" {
  description = "Id of the project for all resources."
  type        = string
}

variable "region" {
  description = "Region of all resources."
  type        = string
  default     = "europe-west3"
}

variable "name" {
  description = "Name of the network and the bucket."
  type        = string
  default     = "events"
}

variable "cidr" {
  description = "CIDR block of the network. It must not overlap with connected networks."
  type        = string
  default     = "10.30.0.0/24"
}

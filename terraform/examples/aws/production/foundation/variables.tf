variable "region" {
  description = "Region of all resources."
  type        = string
  default     = "eu-central-1"
}

variable "name" {
  description = "Name of the network and the bucket."
  type        = string
  default     = "events"
}

variable "cidr" {
  description = "CIDR block of the network. It must not overlap with connected networks."
  type        = string
  default     = "10.30.0.0/16"
}

variable "zones" {
  description = "Letters of the availability zones to use, such as [\"a\", \"b\", \"c\"]. By default three that offer the brokers' machines. Existing subnets stay in their zones."
  type        = list(string)
  default     = null
}

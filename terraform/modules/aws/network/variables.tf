variable "name" {
  description = "Name of the network."
  type        = string
}

variable "cidr" {
  description = "CIDR block of the network, /16 to /20. It must not overlap with connected networks."
  type        = string
  default     = "10.20.0.0/16"
}

variable "zone_count" {
  description = "Maximum number of zones, with one subnet in each."
  type        = number
  default     = 3
}

variable "machine_type" {
  description = "Type of the brokers' machines: only zones that offer it are used."
  type        = string
  default     = "m6a.large"
}

variable "tags" {
  description = "Tags of all created resources."
  type        = map(string)
  default     = {}
}

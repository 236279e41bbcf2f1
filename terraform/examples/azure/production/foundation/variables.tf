variable "region" {
  description = "Region of all resources."
  type        = string
  default     = "westeurope"
}

variable "name" {
  description = "Name of the resource group and the network, and prefix of the storage account's name."
  type        = string
  default     = "events"
}

variable "cidr" {
  description = "CIDR block of the network. It must not overlap with connected networks."
  type        = string
  default     = "10.30.0.0/16"
}

variable "operator_cidrs" {
  description = "Public addresses from which operators and Terraform connect."
  type        = list(string)
  default     = []
}

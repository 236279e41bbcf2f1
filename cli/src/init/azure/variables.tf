variable "subscription_id" {
  description = "Id of the subscription. By default the value of the environment variable ARM_SUBSCRIPTION_ID."
  type        = string
  default     = null
}

variable "region" {
  description = "Region of all resources, such as westeurope. Not needed with `resource_group`."
  type        = string
  default     = {% if region %}"{{ region }}"{% else %}null{% endif %}

  validation {
    condition     = var.region != null || var.resource_group != null
    error_message = "Set region to a region such as westeurope, or resource_group to the name of an existing resource group."
  }
}

variable "resource_group" {
  description = "Name of an existing resource group. All resources are created in it and in its region. By default network.tf creates one."
  type        = string
  default     = null
}

{{ shared_variables }}

variable "jump_host_machine_type" {
  description = "Size of the jump host."
  type        = string
  default     = "Standard_F1als_v7"
}

variable "image" {
  description = "Id of an image with the broker, built with Packer, in the same region. By default the machines run Debian and install the package in this folder."
  type        = string
  default     = null
}

variable "network_id" {
  description = "Id of an existing virtual network. By default network.tf creates one."
  type        = string
  default     = {% if network %}"{{ network }}"{% else %}null{% endif %}
}

variable "subnet_id" {
  description = "Id of the subnet in an existing network for brokers and load balancer."
  type        = string
  default     = {% if subnets %}"{{ subnets | first }}"{% else %}null{% endif %}

  validation {
    condition     = (var.subnet_id == null) == (var.network_id == null)
    error_message = "Set both network_id and subnet_id, or none of them."
  }
}

variable "client_cidrs" {
  description = "Other networks from which clients connect: [\"10.0.0.0/8\"]."
  type        = list(string)
  default     = []
}

variable "jump_host" {
  description = "Whether there is a jump host for clients outside of the network. By default there is one only if network.tf creates the network."
  type        = bool
  default     = null
}

variable "access_cidrs" {
  description = "Networks from which the jump host and the bucket accept connections: [\"203.0.113.0/24\"]. By default it is the public address of the machine that runs Terraform. After a change of that address, run `terraform apply -refresh=false` once, which lets the new address reach the jump host and the bucket."
  type        = list(string)
  default     = null
}

variable "operators" {
  description = "Object ids of the users, groups and applications in Entra ID that run Terraform or lockgate, in addition to the identity that creates the cluster. They get full control of the cluster."
  type        = list(string)
  default     = []
}

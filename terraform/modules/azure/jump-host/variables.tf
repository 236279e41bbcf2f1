variable "name" {
  description = "Name of the cluster."
  type        = string
}

variable "resource_group" {
  description = "Resource group, with its name and location."
  type        = object({ name = string, location = string })
}

variable "subnet_id" {
  description = "Subnet of the machine."
  type        = string
}

variable "zone_redundant" {
  description = "Whether the public address is available in all zones of the region."
  type        = bool
}

variable "machine_type" {
  description = "Type of the machine."
  type        = string
}

variable "image" {
  description = "Image of the machine, which must be Debian with cloud-init."
  type        = object({ publisher = string, offer = string, sku = string, version = string })
}

variable "encryption_at_host" {
  description = "Whether encryption at host is enabled."
  type        = bool
}

variable "administrator" {
  description = "Name of the user that Azure requires. The machine does not create it."
  type        = string
}

variable "unused_ssh_key" {
  description = "Public SSH key that Azure requires for this user."
  type        = string
}

variable "ssh_keys" {
  description = "Public SSH keys that may use the machine."
  type        = list(string)
}

variable "cidrs" {
  description = "Networks from which SSH connections are accepted."
  type        = list(string)
}

variable "targets" {
  description = "Where connections are forwarded: ports, application security group of the brokers, and address of the load balancer."
  type        = object({ ports = list(number), group_id = string, load_balancer = string })
}

variable "dashboards" {
  description = "Port and application security group of a monitoring machine to which connections are also forwarded."
  type        = object({ port = number, group_id = string })
  default     = null
}

variable "bucket" {
  description = "Where the machine publishes its host key: name of the storage account, URL and id of the container, and the service tag of the account's address."
  type        = object({ account = string, url = string, container_id = string, network = string })
}

variable "request" {
  description = "Shell command that sends a request to the storage account as the identity with the client id CLIENT_ID."
  type        = string
}

variable "tags" {
  description = "Tags of all created resources."
  type        = map(string)
}

variable "disk_key" {
  description = "Id of a disk encryption set for the disks. By default Azure's own keys."
  type        = string
  default     = null
}

variable "prefix" {
  description = "Prefix of the cluster in its bucket; by default its name."
  type        = string
  default     = null
}

variable "identities" {
  description = "The cluster module's `identities`. The machine uses the entry `jump_host`. If null, this module creates an identity."
  type        = any
  default     = null
}

variable "security_groups" {
  description = "The cluster module's `security_groups`. The machine uses the entry `jump_host`. If null, this module creates a security group."
  type        = map(string)
  default     = null
}

variable "name" {
  description = "Name of the cluster."
  type        = string
}

variable "machine_type" {
  description = "Type of the machine."
  type        = string
}

variable "network_id" {
  description = "Id of the VPC."
  type        = string
}

variable "subnet_id" {
  description = "Public subnet of the machine."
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
  description = "Security groups to which connections are forwarded, by name."
  type        = map(string)
}

variable "ports" {
  description = "Ports to which connections are forwarded."
  type        = list(number)
}

variable "dashboards" {
  description = "Security group and port of the dashboards, if connections to them are forwarded too."
  type        = object({ group = string, port = number })
  default     = null
}

variable "publish" {
  description = "Shell command that stores the file \"$1\", the machine's SSH host key, in the bucket."
  type        = string
}

variable "policy" {
  description = "IAM policy that allows the command in `publish` to store the host key."
  type        = string
}

variable "permissions_boundary" {
  description = "ARN of the permissions boundary of the machine's role, or null."
  type        = string
}

variable "tags" {
  description = "Tags of all created resources."
  type        = map(string)
}

variable "disk_key" {
  description = "ARN of the KMS key for the disks. By default it is the account's key for EBS."
  type        = string
  default     = null
}

variable "identities" {
  description = "The cluster's `identities`. If set, the machine uses the instance profile under `jump_host`, and no role is created."
  type        = map(string)
  default     = null
}

variable "security_groups" {
  description = "The cluster's `security_groups`. If set, the machine uses the group under `jump_host`, and no group is created."
  type        = map(string)
  default     = null
}

variable "region" {
  description = "The provider's region, for the name of the role. By default it is looked up."
  type        = string
  default     = null
}

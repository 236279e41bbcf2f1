variable "name" {
  description = "Name of the cluster."
  type        = string
}

variable "image" {
  description = "Id of the machine's AMI, or null if `stock` is set."
  type        = string
}

variable "stock" {
  description = "Makes the machine run Debian's image. `package` is the broker's package, which the machine installs, `is_arm` says whether the package is for ARM, and `units` are additional systemd units."
  type        = object({ package = object({ download = string, sha256 = string }), is_arm = bool, units = map(string) })
  default     = null
}

variable "machine_type" {
  description = "Type of the machine."
  type        = string
}

variable "disk_gib" {
  description = "Size of the disk for Prometheus's data, in GiB."
  type        = number
}

variable "network_id" {
  description = "Id of the VPC."
  type        = string
}

variable "subnet_id" {
  description = "Subnet of the machine."
  type        = string
}

variable "cluster_url" {
  description = "URL of the cluster."
  type        = string
}

variable "bootstrap_host" {
  description = "DNS name of the load balancer."
  type        = string
}

variable "policies" {
  description = "IAM policies of the machine, by name."
  type        = map(string)
}

variable "permissions_boundary" {
  description = "ARN of the permissions boundary of the machine's role, or null."
  type        = string
  default     = null
}

variable "watched" {
  description = "Security groups that the machine connects to, with their ports."
  type        = map(object({ group = string, ports = list(number) }))
}

variable "alarm_receivers" {
  description = "ARNs of the SNS topics that receive alerts."
  type        = list(string)
}

variable "receiver" {
  description = "Additional receiver of alerts, in the format of Alertmanager's configuration."
  type        = any
  default     = {}
}

variable "secret_command" {
  description = "Shell command that prints the response of GetSecretValue for the receiver's secret, or null."
  type        = string
  default     = null
}

variable "node_exporters" {
  description = "Whether the brokers' machines have the node exporter."
  type        = bool
  default     = true
}

variable "share_dashboards" {
  description = "Whether Grafana listens on all addresses, for the jump host."
  type        = bool
  default     = false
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
  description = "The cluster's `identities`. If set, the machine uses the instance profile under `monitoring`, and no role is created."
  type        = map(string)
  default     = null
}

variable "security_groups" {
  description = "The cluster's `security_groups`. If set, the machine uses the group under `monitoring`, and no group is created."
  type        = map(string)
  default     = null
}

variable "region" {
  description = "The provider's region."
  type        = string
}

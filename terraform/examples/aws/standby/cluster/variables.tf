variable "package" {
  description = "Path of the broker's package (.deb), which is installed on the Debian image. Not needed with `image`."
  type        = string
  default     = null
}

variable "image" {
  description = "Id of the brokers' AMI in the standby's region, built with Packer."
  type        = string
  default     = null
}

variable "monitoring_image" {
  description = "Id of the monitoring machine's AMI in the standby's region, built with Packer. By default there is no such machine."
  type        = string
  default     = null
}

variable "jump_host" {
  description = "Adds a jump host, for Terraform and administrators outside the network: public SSH keys that may use it, and networks from which they connect."
  type        = any
  default     = null
}

variable "broker_count" {
  description = "Number of brokers. Raise it after a failover."
  type        = number
  default     = 1
}

variable "machine_type" {
  description = "Type of the brokers' machines."
  type        = string
  default     = "t3.small"
}

variable "client_cidrs" {
  description = "Networks of clients, in addition to those of both clusters."
  type        = list(string)
  default     = []
}

variable "alarm_receivers" {
  description = "ARNs of the SNS topics in the standby's region that receive alarms."
  type        = list(string)
  default     = []
}

# Ephemeral values are stored neither in the plan nor in the state.

variable "mirror_password" {
  description = "Password of the user with which each cluster reads the other."
  type        = string
  sensitive   = true
  ephemeral   = true
}

variable "producer_password" {
  description = "Password of the user that writes orders."
  type        = string
  sensitive   = true
  ephemeral   = true
}

variable "consumer_password" {
  description = "Password of the user that reads orders."
  type        = string
  sensitive   = true
  ephemeral   = true
}

variable "password_version" {
  description = "Increase this number to set all passwords again. Terraform cannot detect changed passwords."
  type        = number
  default     = 1
}

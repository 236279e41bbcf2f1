variable "package" {
  description = "Path of the broker's package (.deb), which is installed on the Debian image. Not needed with `image`."
  type        = string
  default     = null
}

variable "image" {
  description = "Id of the brokers' AMI, built with Packer."
  type        = string
  default     = null
}

variable "monitoring_image" {
  description = "Id of the monitoring machine's AMI, built with Packer. By default there is no such machine."
  type        = string
  default     = null
}

variable "jump_host" {
  description = "Adds a jump host, for Terraform and administrators outside the network: public SSH keys that may use it, and networks from which they connect."
  type        = any
  default     = null
}

variable "broker_count" {
  description = "Number of brokers."
  type        = number
  default     = 3
}

variable "autoscaling" {
  description = "Lets the number of brokers follow their load, instead of broker_count: { min = 3, max = 12 }."
  type        = any
  default     = null
}

variable "client_cidrs" {
  description = "Networks of clients, in addition to the cluster's own network."
  type        = list(string)
  default     = []
}

variable "mirror_sources" {
  description = "Networks of the clusters that mirrors read, such as a standby: [{ cidr = \"10.31.0.0/16\" }]."
  type        = any
  default     = []
}

variable "alarm_receivers" {
  description = "ARNs of the SNS topics that receive alarms."
  type        = list(string)
  default     = []
}

# Ephemeral values are stored neither in the plan nor in the state.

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
  description = "Increase this number to set both passwords again. Terraform cannot detect changed passwords."
  type        = number
  default     = 1
}

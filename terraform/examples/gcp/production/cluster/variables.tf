variable "image" {
  description = "Image of the brokers: projects/<project>/global/images/<name>."
  type        = string
}

variable "monitoring_image" {
  description = "Image of the monitoring machine."
  type        = string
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

variable "jump_host" {
  description = "Jump host for Terraform and operators without a connection to the network: { ssh_keys = [\"ssh-ed25519 ...\"], cidrs = [\"203.0.113.7/32\"] }."
  type        = any
  default     = null
}

variable "operators" {
  description = "IAM members that may administer the cluster, such as group:kafka@example.com."
  type        = list(string)
  default     = []
}

variable "alarm_receivers" {
  description = "Ids of the notification channels of Cloud Monitoring that receive alarms about missing machines."
  type        = list(string)
  default     = []
}

variable "alert_receiver" {
  description = "Receiver of Prometheus alerts, in the format of Alertmanager's configuration: { webhook_configs = [{ url = \"https://alerts.example.com\" }] }."
  type        = any
  default     = {}
}

variable "alert_secret" {
  description = "Secret Manager secret that alert_receiver needs: { id = \"projects/acme/secrets/slack\" }. The machine stores it in /etc/prometheus/receiver.secret."
  type        = any
  default     = null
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

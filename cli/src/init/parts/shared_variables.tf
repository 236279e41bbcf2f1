variable "name" {
  description = "Name of the cluster, used for its resources and as its prefix in the bucket. Each environment needs its own."
  type        = string
  default     = "{{ name }}"
}

variable "workspace" {
  description = "Terraform workspace to which these values belong. A plan in another one is refused: see \"Environments\" in README.md."
  type        = string
  default     = null

  validation {
    condition     = var.workspace == null || var.workspace == terraform.workspace
    error_message = "These variables belong to another workspace than ${terraform.workspace}. Change -var-file, or run `terraform workspace select`."
  }
}

variable "tags" {
  description = "{% if cloud == "gcp" %}Labels{% else %}Tags{% endif %} of all resources that support them: { environment = \"prod\" }."
  type        = map(string)
  default     = {}
}

variable "size" {
  description = "Chooses the brokers' machines and the limits that fit them: small, medium or large, for about 3, 10 or 50 MiB/s. With null, the machines are of a type that new accounts may use."
  type        = string
  default     = {% if size %}"{{ size.name }}"{% else %}null{% endif %}
}

variable "machine_type" {
  description = "Type of the brokers' machines, in place of that of the size. It has to fit the package or the image: x86-64 or ARM."
  type        = string
  default     = null
}

variable "deletion_protection" {
  description = "Whether a plan refuses to delete the cluster and its topics. To delete them with all records, set it to false and apply that first."
  type        = bool
  default     = true
}

variable "package" {
  description = "File name of the broker's package in this folder. It must have the checksum in lockgate-release.json."
  type        = string
  default     = "lockgate.deb"
}

variable "monitoring" {
  description = "Turns on alarms, alerts and dashboards: { email = \"ops@example.com\" }. See \"Monitoring\" in README.md."
  type        = any
  default     = null
}

variable "broker_count" {
  description = "Number of brokers.{% if cloud != "gcp" %} The journal keeps three copies of a record only with three or more.{% endif %}"
  type        = number
  default     = 3
}

variable "start_script" {
  description = "Script that each broker's machine runs once as root at its first start, for example to install an agent. It must not contain secrets. A change replaces the machines."
  type        = string
  default     = null
}

variable "ssh_keys" {
  description = "Public SSH keys of colleagues and pipelines for the jump host, in addition to ssh_key.pub: [\"ssh-ed25519 AAAA... ana\"]. A change replaces the jump host."
  type        = list(string)
  default     = []
}

# Ephemeral values are stored neither in the plan nor in the state.
variable "orders_password" {
  description = "Password of the user that writes and reads orders."
  type        = string
  sensitive   = true
  ephemeral   = true
}

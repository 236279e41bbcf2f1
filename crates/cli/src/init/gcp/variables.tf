variable "project" {
  description = "Id of the project. It needs the services compute.googleapis.com and iam.googleapis.com."
  type        = string
{%- if project %}
  default     = "{{ project }}"
{%- endif %}
}

variable "region" {
  description = "Region of all resources, such as europe-west3."
  type        = string
{%- if region %}
  default     = "{{ region }}"
{%- endif %}
}

variable "image" {
  description = "Image of the brokers, built with Packer: projects/<project>/global/images/<name>.{% if package %} By default Ubuntu with the package in packages/.{% endif %}"
  type        = string
{%- if package %}
  default     = null
{%- endif %}
}

variable "machine_type" {
  description = "Type of the brokers' machines. It has to fit the package or the image: x86-64 or Arm."
  type        = string
  default     = "{% if arm %}c4a-standard-2{% else %}n2d-standard-2{% endif %}"
}

variable "subnet_id" {
  description = "Id of an existing subnet for brokers and load balancer: projects/<project>/regions/<region>/subnetworks/<name>. By default this configuration creates a network."
  type        = string
  default     = {% if subnets %}"{{ subnets | first }}"{% else %}null{% endif %}
}

variable "operator" {
  description = "IAM member that administers the cluster and runs Terraform: group:kafka@example.com. Owners and editors of the project do not need this."
  type        = string
  default     = null
}

variable "client_cidrs" {
  description = "Networks from which clients connect: [\"10.0.0.0/8\"]. All others are refused, except the network that this configuration creates."
  type        = list(string)
  default     = []
}

variable "jump_host" {
  description = "Whether to create a small machine through which Terraform and `lockgate` reach the brokers from other networks. By default only in the network that this configuration creates."
  type        = bool
  default     = null
}

variable "access_cidrs" {
  description = "Networks that may connect to the jump host: [\"203.0.113.7/32\"]. By default only the public address of the machine that runs Terraform, which is looked up at each plan."
  type        = list(string)
  default     = null
}

# Ephemeral values are stored neither in the plan nor in the state.
variable "orders_password" {
  description = "Password of the user that writes and reads orders."
  type        = string
  sensitive   = true
  ephemeral   = true
}

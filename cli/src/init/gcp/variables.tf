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
  description = "Image of the brokers, built with Packer: projects/<project>/global/images/<name>. By default Ubuntu with the package in this folder."
  type        = string
  default     = null
}

{{ shared_variables }}

variable "jump_host_machine_type" {
  description = "Type of the jump host."
  type        = string
  default     = "e2-micro"
}

variable "subnet_id" {
  description = "Id of an existing subnet for brokers and load balancer: projects/<project>/regions/<region>/subnetworks/<name>. By default this configuration creates a network."
  type        = string
  default     = {% if subnets %}"{{ subnets | first }}"{% else %}null{% endif %}
}

variable "operator" {
  description = "IAM member that administers the cluster, usually a group of people and pipelines: group:kafka@example.com. Owners of the project and bucket_admins do not need this."
  type        = string
  default     = null
}

variable "client_cidrs" {
  description = "Networks from which clients connect: [\"10.0.0.0/8\"]. All others are refused, except the network that this configuration creates."
  type        = list(string)
  default     = []
}

variable "jump_host" {
  description = "Whether to create a small machine through which Terraform and `lockgate` reach the brokers from other networks. By default there is one only in the network that this configuration creates."
  type        = bool
  default     = null
}

variable "access_cidrs" {
  description = "Networks that may connect to the jump host: [\"203.0.113.7/32\"]. By default only the public address of the machine that runs Terraform, which is looked up at each plan."
  type        = list(string)
  default     = null
}

variable "bucket_admins" {
  description = "IAM members who run Terraform without being owners of the project. They get full access to the bucket. The identity of the first apply has that in any case."
  type        = list(string)
  default     = []
}

variable "region" {
  description = "Region of all resources, such as eu-central-1."
  type        = string
{%- if region %}
  default     = "{{ region }}"
{%- endif %}
}

{{ shared_variables }}

variable "jump_host_machine_type" {
  description = "Type of the jump host."
  type        = string
  default     = "t3.micro"
}

variable "image" {
  description = "Id of an AMI in this region with the broker, built with Packer. By default the machines run Debian and install the package in this folder."
  type        = string
  default     = null
}

variable "network_id" {
  description = "Id of an existing VPC. By default network.tf creates one."
  type        = string
  default     = {% if network %}"{{ network }}"{% else %}null{% endif %}
}

variable "subnet_ids" {
  description = "Ids of the subnets in an existing VPC for brokers and load balancer, one in each zone: [\"subnet-1\", \"subnet-2\"]."
  type        = list(string)
  default     = [{% for subnet in subnets %}"{{ subnet }}"{% if not loop.last %}, {% endif %}{% endfor %}]
}

variable "route_table_ids" {
  description = "Ids of these subnets' route tables, to which a gateway endpoint for S3 is added. Leave it empty if they already have such an endpoint."
  type        = list(string)
  default     = []
}

variable "auto_scaling_endpoint" {
  description = "Whether an interface endpoint for the API of EC2 Auto Scaling is added, for existing subnets without internet access."
  type        = bool
  default     = false
}

variable "client_cidrs" {
  description = "Other networks from which clients connect: [\"10.0.0.0/8\"]."
  type        = list(string)
  default     = []
}

variable "jump_host" {
  description = "Whether there is a jump host for clients outside of the network. By default there is one only if network.tf creates the network. In an existing VPC, a jump host needs the first subnet to be public."
  type        = bool
  default     = null
}

variable "access_cidrs" {
  description = "Networks from which the jump host accepts SSH connections: [\"203.0.113.0/24\"]. By default it is the public address of the machine that runs Terraform."
  type        = list(string)
  default     = null
}

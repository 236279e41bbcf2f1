variable "region" {
  description = "Region of all resources, such as eu-central-1."
  type        = string
{%- if region %}
  default     = "{{ region }}"
{%- endif %}
}

variable "machine_type" {
  description = "Type of the brokers' machines. It has to fit the package or the image: x86-64 or ARM."
  type        = string
  default     = "{% if arm %}m6g.large{% else %}m6a.large{% endif %}"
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
  description = "Ids of these subnets' route tables, to which a gateway endpoint for S3 is added. Leave it empty if they have one."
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
  description = "Whether there is a jump host for clients outside of the network. By default only the folder's own network has one: in an existing VPC, the first subnet has to be public."
  type        = bool
  default     = null
}

variable "access_cidrs" {
  description = "Networks from which the jump host accepts SSH connections: [\"203.0.113.0/24\"]. By default it is the public address of the machine that runs Terraform."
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

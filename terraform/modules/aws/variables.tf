variable "name" {
  description = "Name of the cluster, used for its resources and as its prefix in the bucket."
  type        = string

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,18}[a-z0-9]$", var.name)) && !startswith(var.name, "internal-")
    error_message = "name must be 2 to 20 lower-case letters, digits and hyphens, begin with a letter but not with internal-, and not end with a hyphen."
  }
}

variable "package" {
  description = "Path of the broker's package (.deb, or .rpm for a RHEL-compatible image, which is untested) on the machine that runs Terraform. It is stored in the bucket, and the machines install it on first boot. Not needed if `image` contains the broker."
  type        = string
  default     = null

  validation {
    condition     = var.package == null || can(regex("\\.(deb|rpm)$", var.package)) && try(fileexists(var.package), false)
    error_message = "package must be the path of an existing file that ends with .deb or .rpm."
  }

  validation {
    condition     = var.image != null || !endswith(coalesce(var.package, "-"), ".rpm")
    error_message = "package must be a .deb file when image is not set, because the default image is Debian."
  }

  validation {
    condition     = var.image != null || var.package != null
    error_message = "Set package to the path of a .deb package of the broker, or image to an image that contains the broker."
  }

  validation {
    condition     = var.name != "packages" || var.package == null
    error_message = "name must not be \"packages\" when package is set: that prefix of the bucket is reserved."
  }
}

variable "image" {
  description = "Id of the machines' AMI in the provider's region, such as one built with Packer. By default it is Debian 13, which needs `package`."
  type        = string
  default     = null

  validation {
    condition     = var.image == null || can(regex("^ami-[0-9a-f]+$", var.image))
    error_message = "image must be the id of an AMI, such as ami-0123456789abcdef0. Packer's manifest has it after the region's name."
  }
}

variable "network_id" {
  description = "Id of the VPC."
  type        = string
}

variable "subnet_ids" {
  description = "Ids of the subnets for brokers and load balancer, one in each zone to use. Private subnets are sufficient, if they can reach the AWS APIs (`route_table_ids`, `auto_scaling_endpoint`). The monitoring machine is in the first one, and its disk cannot move to another zone."
  type        = list(string)

  validation {
    condition     = length(var.subnet_ids) > 0 && length(distinct(var.subnet_ids)) == length(var.subnet_ids)
    error_message = "subnet_ids must contain at least one subnet, and no duplicates."
  }
}

variable "broker_count" {
  description = "Number of brokers, without `autoscaling`."
  type        = number
  default     = 3

  validation {
    condition     = var.broker_count >= 1 && var.broker_count <= 100 && floor(var.broker_count) == var.broker_count
    error_message = "broker_count must be an integer from 1 to 100."
  }
}

variable "autoscaling" {
  description = "Lets the number of brokers follow their load, instead of `broker_count`: the least and the greatest number, and the target for the machines' average CPU use (%, by default 50). With a journal, `min` is at least 3."
  type = object({
    min         = number
    max         = number
    cpu_percent = optional(number, 50)
  })
  default = null

  validation {
    condition = var.autoscaling == null || try(
      var.autoscaling.min >= 1 && var.autoscaling.min <= var.autoscaling.max && var.autoscaling.max <= 100 &&
      floor(var.autoscaling.min) == var.autoscaling.min && floor(var.autoscaling.max) == var.autoscaling.max,
      false
    )
    error_message = "min and max must be integers from 1 to 100, and min must not be greater than max."
  }

  validation {
    condition     = var.autoscaling == null || try(var.autoscaling.cpu_percent >= 10 && var.autoscaling.cpu_percent <= 90, false)
    error_message = "cpu_percent must be from 10 to 90, such as 50."
  }

  # With cluster.journal_wait_ms, each topic can choose the journal.
  validation {
    condition = try(var.autoscaling.min >= 3, true) || (
      !contains(["journal", "auto"], try(var.settings["cluster.acknowledge"], "")) && !can(var.settings["cluster.journal_wait_ms"])
    )
    error_message = "min must be at least 3 with a journal, which keeps records in the memory of three brokers. Raise min, or remove cluster.acknowledge = \"journal\" and cluster.journal_wait_ms from settings."
  }

  validation {
    condition     = try(var.autoscaling.max <= local.max_busy_brokers, true)
    error_message = "With cluster.balance = false, brokers beyond the number of shards stay idle. Remove that setting, or set cluster.shards to at least max."
  }
}

variable "machine_type" {
  description = "Type of the brokers' machines, x86-64 or ARM."
  type        = string
  default     = "m6a.large"
}

variable "disk_gib" {
  description = "Size of the brokers' disks, which hold only the operating system and its journal, in GiB. A larger `image` raises it."
  type        = number
  default     = 16
}

variable "disk_type" {
  description = "Type of the brokers' disks."
  type        = string
  default     = "gp3"
}

variable "placement_group" {
  description = "Name of an existing placement group for the brokers' machines."
  type        = string
  default     = null
}

variable "mirror_sources" {
  description = "Networks and ports (by default 9093) to which brokers may connect for mirrors: [{ cidr = \"10.1.0.0/16\" }]. They have to cover all brokers of the source, and need a route. Port 443 is always open."
  type        = list(object({ cidr = string, port = optional(number, 9093) }))
  default     = []
  nullable    = false

  validation {
    condition     = alltrue([for source in var.mirror_sources : can(cidrnetmask(source.cidr))])
    error_message = "Each cidr must be an IPv4 CIDR block, such as 10.1.0.0/16."
  }

  validation {
    condition     = alltrue([for source in var.mirror_sources : source.port >= 1 && source.port <= 65535 && floor(source.port) == source.port])
    error_message = "Each port must be an integer from 1 to 65535."
  }

  validation {
    condition     = length(var.mirror_sources) <= 50 && length(distinct(var.mirror_sources)) == length(var.mirror_sources)
    error_message = "mirror_sources must contain at most 50 items, and no duplicates."
  }
}

variable "cloud_identities" {
  description = "Lets the IAM roles of this account log in without a password, as User:aws:ROLE_ARN: { issuer = \"https://ID.tokens.sts.global.api.aws\" }, the account's URL for outbound identity federation. The tokens' `audience` is lockgate-NAME by default. Brokers need a route to the internet for the keys."
  type        = object({ issuer = string, audience = optional(string) })
  default     = null

  validation {
    condition     = var.cloud_identities == null ? true : can(regex("^https://[a-z0-9-]+\\.tokens\\.sts\\.[a-z0-9.-]+$", var.cloud_identities.issuer))
    error_message = "issuer must be a URL such as https://ID.tokens.sts.global.api.aws, without a path. `aws iam get-outbound-web-identity-federation-info` prints it."
  }
}

variable "client_cidrs" {
  description = "Networks from which clients may connect. All others are refused."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for cidr in var.client_cidrs : can(cidrnetmask(cidr))])
    error_message = "Each item must be an IPv4 CIDR block, such as 10.0.0.0/16."
  }
}

variable "client_subnet_ids" {
  description = "Ids of the clients' subnets. Brokers get their addresses and zones as `cluster.zone_subnets`, to count the bytes that cross zones. A change replaces the machines, one at a time."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "dns" {
  description = "Custom DNS name of the bootstrap server, which the brokers' certificates then contain: { name = \"kafka.example.com\" }. With the id of a Route 53 zone as `zone = { id = ... }`, the module creates the record; `zone_id` does the same for a zone that exists before the plan. Otherwise create an alias for the output `load_balancer`."
  type        = object({ name = string, zone = optional(object({ id = string })), zone_id = optional(string) })
  default     = null

  validation {
    condition     = try(var.dns.zone == null || var.dns.zone_id == null, true)
    error_message = "Set dns.zone or dns.zone_id, but not both."
  }
}

variable "jump_host" {
  description = "Adds a machine with a public address that forwards SSH connections to brokers and load balancer, for clients outside the network: public SSH keys that may use it, networks from which they connect, its type, and a public subnet (by default the first one in `subnet_ids`)."
  type = object({
    ssh_keys     = list(string)
    cidrs        = list(string)
    machine_type = optional(string, "t3.nano")
    subnet_id    = optional(string)
  })
  default = null

  validation {
    condition     = alltrue([for cidr in try(var.jump_host.cidrs, []) : can(cidrnetmask(cidr))])
    error_message = "Each item of cidrs must be an IPv4 CIDR block, such as 203.0.113.7/32."
  }
}

variable "schema_registry" {
  description = "Whether the brokers serve the schema registry to client_cidrs, on port 8081 of the load balancer."
  type        = bool
  default     = false
  nullable    = false
}

variable "settings" {
  description = "Additional settings of the brokers, by the names in docs/configuration.md: { \"cluster.shards\" = 8 }."
  type        = any
  default     = {}
}

variable "start_script" {
  description = "Script that each broker's machine runs once as root at its first start, for example to install an agent. It must not contain secrets. A change replaces the machines."
  type        = string
  default     = null
}

variable "bucket" {
  description = "Name of an existing bucket in the same region, and the ARN of its KMS key if it has one. By default the module creates a bucket."
  type        = object({ name = string, key = optional(string) })
  default     = null
}

variable "deletion_protection" {
  description = "Whether the cluster, and a bucket created by the module, are protected from deletion."
  type        = bool
  default     = true
}

variable "version_retention_days" {
  description = "Time for which deleted and overwritten objects can be restored from a bucket created by the module, in days."
  type        = number
  default     = 3
}

variable "monitoring" {
  description = "Adds a machine with Prometheus, Alertmanager and Grafana. It starts from `image`, the id of an AMI built with Packer. With `stock_image = true` it runs Debian instead, and needs `package` and internet access. `machine_type` then needs the package's processor. `disk_gib` is the size of the disk for metrics. Alerts go to `alarm_receivers`, and to `receiver` in the format of Alertmanager's configuration: { webhook_configs = [...] }. `secret` is a Secrets Manager secret for the receiver, which the machine stores in /etc/prometheus/receiver.secret."
  type = object({
    image        = optional(string)
    stock_image  = optional(bool, false)
    machine_type = optional(string, "t3.small")
    disk_gib     = optional(number, 50)
    receiver     = optional(any, {})
    secret       = optional(object({ arn = string }))
  })
  default = null

  # A missing image cannot stand for the stock image: an image's id may be unknown during the plan.
  validation {
    condition     = try((var.monitoring.image == null) == var.monitoring.stock_image, true)
    error_message = "Set either monitoring.stock_image = true, or monitoring.image to an image built with Packer."
  }

  validation {
    condition     = !try(var.monitoring.stock_image, false) || endswith(coalesce(var.package, "-"), ".deb")
    error_message = "With monitoring.stock_image, the monitoring machine runs Debian and installs the broker's package. Set package to a .deb file, or monitoring.image to an image built with Packer."
  }

  validation {
    condition     = try(var.monitoring.secret, null) == null || can(regex("^arn:[a-z-]+:secretsmanager:[a-z0-9-]+:[0-9]{12}:secret:[A-Za-z0-9/_+=.@-]+-[A-Za-z0-9]{6}$", var.monitoring.secret.arn))
    error_message = "secret must be an aws_secretsmanager_secret, or its complete ARN: { arn = \"arn:aws:secretsmanager:eu-central-1:123456789012:secret:slack-AbC123\" }."
  }
}

variable "monitoring_cidrs" {
  description = "Networks from which your own Prometheus connects."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for cidr in var.monitoring_cidrs : can(cidrnetmask(cidr))])
    error_message = "Each item must be an IPv4 CIDR block, such as 10.0.0.0/16."
  }
}

variable "alarm_receivers" {
  description = "ARNs of the SNS topics that receive alarms."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for arn in var.alarm_receivers : can(regex("^arn:[a-z-]+:sns:", arn))])
    error_message = "Each item must be the ARN of an SNS topic, such as arn:aws:sns:eu-central-1:123456789012:alarms."
  }
}

variable "shell_access" {
  description = "Whether Session Manager can open shells on the machines. Those that run Debian's image install its agent. SSH is always disabled."
  type        = bool
  default     = false
}

variable "permissions_boundary" {
  description = "ARN of the permissions boundary of all created IAM roles, if your account requires one."
  type        = string
  default     = null
}

variable "auto_scaling_endpoint" {
  description = "Whether an interface endpoint for the API of EC2 Auto Scaling is added, for subnets without internet access. A network can have only one, so leave it false if there is one."
  type        = bool
  default     = false
}

variable "route_table_ids" {
  description = "Ids of the subnets' route tables, to which a gateway endpoint for S3 is added. Leave it empty if they have one."
  type        = list(string)
  default     = []
}

variable "tags" {
  description = "Tags of all created resources, including machines and disks."
  type        = map(string)
  default     = {}
}

variable "private_link" {
  description = "Serves all brokers at [one address](../../../docs/one-address.md), `domain` with port 9095, on an internal load balancer for `client_cidrs`. `allowed` are the ARNs of the accounts or roles that may connect through PrivateLink. With `client_ca_pem`, certificates are the login there; `client_crl_secret` is the key of `secrets` with their revocation lists."
  type = object({
    domain                  = string
    zone                    = optional(object({ id = string }))
    allowed                 = optional(list(string), [])
    client_ca_pem           = optional(string)
    client_crl_secret       = optional(string)
    principal_mapping_rules = optional(list(string))
  })
  default = null

  validation {
    condition     = alltrue([for id in try(var.private_link.allowed, []) : can(regex("^arn:[a-z-]+:iam::[0-9]{12}:.+$", id))])
    error_message = "allowed must have ARNs of the accounts or roles, such as arn:aws:iam::123456789012:root."
  }
}

variable "public_access" {
  description = "Serves all brokers at [one address](../../../docs/one-address.md) on the internet, `domain` with port 9096, for the networks in `cidrs`. `subnet_ids` are public subnets in the brokers' zones. With `client_ca_pem`, certificates are the login there; `client_crl_secret` is the key of `secrets` with their revocation lists."
  type = object({
    domain                  = string
    zone                    = optional(object({ id = string }))
    cidrs                   = list(string)
    subnet_ids              = list(string)
    client_ca_pem           = optional(string)
    client_crl_secret       = optional(string)
    principal_mapping_rules = optional(list(string))
  })
  default = null

  validation {
    condition     = var.public_access == null ? true : length(var.public_access.cidrs) > 0 && alltrue([for cidr in var.public_access.cidrs : can(cidrnetmask(cidr))])
    error_message = "cidrs must list the IPv4 networks that may connect, such as 203.0.113.0/24."
  }
}

variable "issuers" {
  description = "Issuers of tokens that clients may log in with, each with the settings of [[issuers]] in docs/configuration.md. Brokers need a route to them."
  type        = any
  default     = []
  nullable    = false
}

variable "mirror_credentials" {
  description = "Logins at the sources of mirrors by name, each with the settings of [mirror_credentials.NAME] in docs/configuration.md. The sources also have to be in `mirror_sources`."
  type        = any
  default     = {}
  nullable    = false
}

variable "secrets" {
  description = "Files that the brokers' machines read into /run/lockgate-secrets, for settings to name: by file name, the complete ARNs of secrets in Secrets Manager. The module allows the brokers to read them."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition     = alltrue([for id in var.secrets : can(regex("^arn:[a-z-]+:secretsmanager:[a-z0-9-]+:[0-9]{12}:secret:[A-Za-z0-9/_+=.@-]+-[A-Za-z0-9]{6}$", id))])
    error_message = "The values of secrets must be the complete ARNs of secrets in Secrets Manager, and not the secrets themselves."
  }
}

variable "certificate_secret" {
  description = "Key of `secrets` with your own certificate chain and its private key in one PEM text, for `private_link` and `public_access`. It needs the names DOMAIN and *.DOMAIN."
  type        = string
  default     = null
}

variable "keytab_secret" {
  description = "Key of `secrets` with a Kerberos keytab, binary or in base64. `private_link` and `public_access` then accept GSSAPI."
  type        = string
  default     = null
}

variable "http_proxy" {
  description = "Proxy for the brokers' HTTPS requests to issuers and to the cloud's APIs: its `url` with the port, the `cidr` of its addresses for the firewall, and hosts for which it is not used. The bucket is always reached directly."
  type        = object({ url = string, cidr = string, no_proxy = optional(list(string), []) })
  default     = null
}

variable "disk_key" {
  description = "ARN of a KMS key for all disks. Its policy has to allow the service-linked role of EC2 Auto Scaling. By default the account's key for EBS. Set it when the cluster is created: a change replaces all machines and the disk for metrics."
  type        = string
  default     = null
}

variable "image_refresh" {
  description = "Any text, such as a date. A change replaces all brokers' machines with the newest stock image, which has its security updates."
  type        = string
  default     = null
}

variable "package_architecture" {
  description = "amd64 or arm64, to check `machine_type` against a package whose file name does not say it."
  type        = string
  default     = null
}

variable "backup" {
  description = "Adds a [backup](../../../docs/cloud-backups.md): a second bucket, a machine that copies restore points there, and an alarm. `{}` has the defaults."
  type = object({
    bucket           = optional(object({ name = string, key = optional(string) }))
    region           = optional(string)
    keep             = optional(number, 48)
    immutable        = optional(bool, false)
    interval_minutes = optional(number)
    machine_type     = optional(string)
  })
  default = null

  validation {
    condition     = try(var.backup.region == null || var.backup.bucket != null, true)
    error_message = "A provider has one region. Create the bucket with modules/aws/bucket and a provider for backup.region, and set backup.bucket."
  }
}

variable "create_once" {
  description = "Whether brokers refuse to create an empty cluster after the first start, as when the bucket is lost."
  type        = bool
  default     = false
}

variable "restore_number" {
  description = "Raise it for each [restore](../../../docs/cloud-backups.md#restore), and keep it. The cluster's prefix is then NAME.NUMBER, where brokers never create one."
  type        = number
  default     = 0

  validation {
    condition     = floor(var.restore_number) == var.restore_number && var.restore_number >= (var.restoring ? 1 : 0)
    error_message = "restore_number must be a whole number. Raise it by one before you set restoring."
  }
}

variable "restoring" {
  description = "Removes all brokers, as the first step of a restore."
  type        = bool
  default     = false
}

variable "identities" {
  description = "Names of existing instance profiles, by machine. See docs/cloud-company.md."
  type        = map(string)
  default     = null
}

variable "security_groups" {
  description = "Ids of existing security groups, which get the module's rules. See docs/cloud-company.md."
  type        = map(string)
  default     = null
}

variable "fallback_machine_types" {
  description = "Types for the brokers, in this order, when a zone has no capacity for `machine_type`."
  type        = list(string)
  default     = []
}

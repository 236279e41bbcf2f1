variable "cluster_url" {
  description = "URL of the cluster in its bucket."
  type        = string
}

variable "bootstrap_servers" {
  description = "Addresses of the load balancer for the first connection of clients, each as host:port."
  type        = list(string)
}

variable "schema_registry" {
  description = "Whether the broker serves the schema registry on port 8081."
  type        = bool
  default     = false
}

variable "settings" {
  description = "Additional settings of the brokers, by the names in docs/configuration.md."
  type        = any
  default     = {}

  validation {
    condition = alltrue([
      for key, value in var.settings :
      can(regex("^[a-z_]+(\\.[a-z0-9_.]+)?$", key)) && value != null && (can(tostring(value)) || can(tolist(value)))
    ])
    error_message = "Keys have to be names such as \"cluster.shards\" or \"topic_defaults.retention.ms\", and values strings, numbers, true, false or lists."
  }

  validation {
    condition = alltrue([
      for key in keys(var.settings) :
      !can(regex("^(data$|listeners|http\\.|cluster\\.(url|bind|advertised|bootstrap_servers|zone)$)", key))
    ])
    error_message = "settings cannot contain data, listeners, http.* or cluster.url, .bind, .advertised, .bootstrap_servers and .zone."
  }

  validation {
    condition     = length(setintersection(keys(var.settings), ["schema_registry.enabled", "schema_registry.bind"])) == 0
    error_message = "settings cannot contain schema_registry.enabled and .bind. Set the variable schema_registry, which also opens the port."
  }

  # A broker refuses to start with a name that it does not know, and its machine would be replaced again and again.
  validation {
    condition     = length(setsubtract(keys(var.settings), local.known_settings)) == 0
    error_message = "settings contains names that brokers do not know: ${join(", ", setsubtract(keys(var.settings), local.known_settings))}. docs/configuration.md lists all settings. For a setting of a newer release, update the modules too."
  }
}

variable "package" {
  description = "Package that the machine installs at its first start: a shell command that downloads it to the file \"$1\", and its SHA-256 checksum. Without it, the image has to contain the broker."
  type        = object({ download = string, sha256 = string })
  default     = null
}

variable "environment" {
  description = "Environment variables with which the broker finds its credentials. They must not contain the credentials themselves."
  type        = map(string)
  default     = {}
}

variable "units" {
  description = "Additional systemd units on the broker's machine, by name."
  type        = map(string)
  default     = {}
}

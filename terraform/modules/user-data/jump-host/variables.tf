variable "ssh_keys" {
  description = "Public SSH keys that may use the jump host, such as the content of ~/.ssh/id_ed25519.pub."
  type        = list(string)

  validation {
    # An option such as command="..." in front of a key would override the machine's own restrictions.
    condition     = length(var.ssh_keys) > 0 && alltrue([for key in var.ssh_keys : can(regex("^(ssh-|ecdsa-|sk-)[a-z0-9@.-]+ [A-Za-z0-9+/=]+( [^\n]*)?\n?$", key))])
    error_message = "ssh_keys must contain at least one public key such as \"ssh-ed25519 AAAA... name\", which ssh-keygen writes to a file that ends with .pub."
  }
}

variable "ports" {
  description = "Ports of brokers to which connections are forwarded."
  type        = list(number)
}

variable "files" {
  description = "Additional files on the machine: their content by path."
  type        = map(string)
  default     = {}
}

variable "publish" {
  description = "Shell command that stores the file \"$1\" as public/jump_host.pub of the cluster."
  type        = string
}

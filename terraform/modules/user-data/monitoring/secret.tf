# Receivers may need a secret, which must be stored neither in Terraform's state nor in the user data. The machine reads it from the
# cloud's store.

locals {
  # Python code that reads the secret into its variable `secret`, either with a shell command or with an access token.
  read_secret = var.secret == null ? null : var.secret.command != null ? local.read_with_command : local.read_with_token

  # Both templates are always rendered, so try() covers the case that var.secret is null.
  read_with_command = templatefile("${path.module}/templates/read-with-command.py.tftpl", {
    command = jsonencode(try(var.secret.command, null))
  })

  read_with_token = templatefile("${path.module}/templates/read-with-token.py.tftpl", {
    token_url = jsonencode(try(var.secret.token_url, null))
    url       = jsonencode(try(var.secret.url, null))
  })

  secret_files = var.secret == null ? {} : {
    "/etc/prometheus/receiver-secret.py" = templatefile("${path.module}/templates/receiver-secret.py.tftpl", {
      read_secret = local.read_secret
    })
    "/etc/systemd/system/receiver-secret.service" = file("${path.module}/templates/receiver-secret.service")
    "/etc/systemd/system/receiver-secret.timer"   = file("${path.module}/templates/receiver-secret.timer")
  }

  # Fields of Alertmanager's receivers that hold a secret. Only names are compared, because values may be unknown during the plan.
  secret_fields = [
    "api_key", "api_secret", "auth_password", "auth_secret", "bearer_token", "bot_token", "client_secret", "credentials", "password",
    "routing_key", "secret_key", "service_key", "token", "user_key", "webhook_url",
  ]

  # One entry for each item of a list such as slack_configs, with the names of its fields. These include the fields of the nested
  # blocks that can hold credentials, any of which may be missing.
  receiver_configs = flatten([
    for receiver in local.alertmanager.receivers : [
      for kind, configs in receiver : [
        for config in configs : {
          kind = kind
          fields = concat(
            keys(config),
            try(keys(config.sigv4), []),
            try(keys(config.http_config), []),
            try(keys(config.http_config.authorization), []),
            try(keys(config.http_config.basic_auth), []),
            try(keys(config.http_config.oauth2), []),
          )
        }
      ] if endswith(kind, "_configs")
    ]
  ])

  # api_url is a secret only for Slack.
  exposed_fields_by_config = [
    for config in local.receiver_configs :
    tolist(setintersection(concat(local.secret_fields, config.kind == "slack_configs" ? ["api_url"] : []), config.fields))
  ]
  exposed_fields = distinct(flatten(local.exposed_fields_by_config))

  exposed_message = "The receiver of alerts contains a secret (${join(", ", local.exposed_fields)}), which Terraform's state and the machine's user data would show. Store it in the cloud's secret store, name it in monitoring.secret, and set the field that ends with _file to /etc/prometheus/receiver.secret."
}

# With a monitoring image, an exposed secret is only a warning, because existing clusters may have one. On a stock image, outputs.tf
# refuses it.
check "receiver_has_no_secret" {
  assert {
    condition     = local.is_stock_image ? true : length(local.exposed_fields) == 0
    error_message = local.exposed_message
  }
}

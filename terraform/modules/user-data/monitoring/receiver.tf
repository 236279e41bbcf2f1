# Checks of the receivers, whose text is part of Terraform's state and of the user data. outputs.tf refuses what they find.

locals {
  receiver_kinds = [
    "discord", "email", "incidentio", "jira", "mattermost", "msteams", "msteamsv2", "opsgenie", "pagerduty", "pushover", "rocketchat",
    "slack", "sns", "telegram", "victorops", "webex", "webhook", "wechat",
  ]
  unknown_receiver_keys = setsubtract(
    flatten([for receiver in local.alertmanager.receivers : keys(receiver)]),
    concat(["name"], formatlist("%s_configs", local.receiver_kinds)),
  )

  # Fields that hold a secret. Only names are compared, because values may be unknown during the plan.
  secret_fields = [
    "alert_source_token", "api_key", "api_secret", "app_token", "auth_password", "auth_secret", "bearer_token", "bot_token",
    "client_certificate_key", "client_secret", "credentials", "key", "password", "proxy_connect_header", "secret_key", "secrets",
    "service_key", "token", "token_id", "user_key", "values", "webhook_url",
  ]
  # Other kinds have fields of these names that are not secret.
  secret_fields_by_kind = { pagerduty_configs = ["routing_key"], slack_configs = ["api_url"] }

  # One entry for each item of a list such as slack_configs.
  receiver_configs = flatten([
    for receiver in local.alertmanager.receivers : [
      for kind, configs in receiver : [
        for config in configs : {
          kind = kind

          # These include the fields of the nested blocks that can hold credentials, any of which may be missing.
          fields = concat(
            keys(config),
            try(keys(config.sigv4), []),
            try(keys(config.tls_config), []),
            try(keys(config.http_config), []),
            try(keys(config.http_config.authorization), []),
            try(keys(config.http_config.basic_auth), []),
            try(keys(config.http_config.oauth2), []),
            try(keys(config.http_config.oauth2.tls_config), []),
            try(keys(config.http_config.tls_config), []),
            try(flatten([for header in config.http_config.http_headers : keys(header)]), []),
          )

          # Pushover's `url` is a link in the message.
          webhook_url = contains(["incidentio_configs", "webhook_configs"], kind) ? try(config.url, null) : null
          other_urls = compact([
            try(config.api_url, ""),
            try(config.http_config.proxy_url, ""),
            try(config.http_config.oauth2.proxy_url, ""),
            try(config.http_config.oauth2.token_url, ""),
          ])
        }
      ] if endswith(kind, "_configs")
    ]
  ])

  exposed_fields = distinct(flatten([
    for config in local.receiver_configs :
    tolist(setintersection(concat(local.secret_fields, lookup(local.secret_fields_by_kind, config.kind, [])), config.fields))
  ]))

  # Nothing tells a token in a path from a name. So a webhook's URL may have a path only if a file holds its credentials.
  login_fields = ["alert_source_token_file", "bearer_token_file", "client_secret_file", "credentials_file", "files", "key_file", "password_file"]
  has_exposed_webhook = anytrue([
    for config in local.receiver_configs : config.webhook_url != null && !can(regex(
      length(setintersection(config.fields, local.login_fields)) > 0 ? "^[^@?#]*$" : "^https?://[^/@?#]+/?$", config.webhook_url
    ))
  ])

  # A password comes before an @, and a token may be in the query.
  has_exposed_url = anytrue([for config in local.receiver_configs : can(regex("[@?]", join(" ", config.other_urls)))])

  secret_advice = "Terraform's state and the machine's user data would show it. Store it in the cloud's secret store, and name it in monitoring.secret."
}

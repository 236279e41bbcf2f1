# Receivers may need a secret, which must be stored neither in Terraform's state nor in the user data. The machine reads it from the
# cloud's store.

locals {
  # Python code that sets `secret`.
  read_secret = var.secret == null ? null : var.secret.command != null ? local.read_with_command : local.read_with_token

  read_with_command = <<-EOT
    answer = json.loads(subprocess.check_output(["/bin/sh", "-euc", ${jsonencode(try(var.secret.command, null))}]))
    secret = answer["SecretString"].encode()
  EOT

  read_with_token = <<-EOT
    def ask(url, headers):
        with urlopen(Request(url, headers=headers), timeout=30) as answer:
            return json.load(answer)

    token = ask(${jsonencode(try(var.secret.token_url, null))}, {"Metadata": "true", "Metadata-Flavor": "Google"})["access_token"]
    answer = ask(${jsonencode(try(var.secret.url, null))}, {"Authorization": "Bearer " + token})
    # The first is Azure's answer, the second Google's.
    secret = answer["value"].encode() if "value" in answer else base64.b64decode(answer["payload"]["data"])
  EOT

  secret = var.secret == null ? {} : {
    "/etc/prometheus/receiver-secret.py"          = <<-EOT
      import base64, json, os, shutil, subprocess
      from urllib.request import Request, urlopen

      ${local.read_secret}
      os.umask(0o027)
      with open("receiver.secret.new", "wb") as file:
          file.write(secret)
      shutil.chown("receiver.secret.new", group="prometheus")
      os.replace("receiver.secret.new", "receiver.secret")
    EOT
    "/etc/systemd/system/receiver-secret.service" = <<-EOT
      [Unit]
      Description=Download of the secret for the receiver of alerts

      [Service]
      Type=oneshot
      WorkingDirectory=/etc/prometheus
      ExecStart=/usr/bin/python3 receiver-secret.py
    EOT
    "/etc/systemd/system/receiver-secret.timer"   = <<-EOT
      # Soon after the machine may read it, and after it was replaced. Alertmanager rereads the file by itself.
      [Timer]
      OnActiveSec=0
      OnUnitInactiveSec=5min

      [Install]
      WantedBy=timers.target
    EOT
  }

  # Fields of Alertmanager's receivers that hold a secret. Only names are compared, because values may be unknown during the plan.
  secret_fields = [
    "api_key", "api_secret", "auth_password", "auth_secret", "bearer_token", "bot_token", "client_secret", "credentials", "password",
    "routing_key", "secret_key", "service_key", "token", "user_key", "webhook_url",
  ]
  exposed_fields = distinct(flatten([for receiver in local.alertmanager.receivers : [
    for kind, configs in receiver : [
      for config in configs : tolist(setintersection(
        concat(local.secret_fields, kind == "slack_configs" ? ["api_url"] : []),
        concat(
          keys(config),
          try(keys(config.sigv4), []),
          try(keys(config.http_config), []),
          [for part in ["authorization", "basic_auth", "oauth2"] : try(keys(config.http_config[part]), [])]...
        ),
      ))
    ] if endswith(kind, "_configs")
  ]]))
  exposed_message = "The receiver of alerts contains a secret (${join(", ", local.exposed_fields)}), which Terraform's state and the machine's user data would show. Store it in the cloud's secret store, name it in monitoring.secret, and set the field that ends with _file to /etc/prometheus/receiver.secret."
}

# With a monitoring image this is only a warning, because such clusters may exist.
check "receiver_has_no_secret" {
  assert {
    condition     = var.package != null ? true : length(local.exposed_fields) == 0
    error_message = local.exposed_message
  }
}

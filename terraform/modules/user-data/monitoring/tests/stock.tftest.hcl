variables {
  cluster        = "events"
  cluster_url    = "s3://acme/events"
  bootstrap_host = "events.example.com"
  disk           = "/dev/disk/by-id/data"
  package        = { download = "cp /srv/lockgate.deb \"$1\"", sha256 = sha256("") }
}

run "a_stock_image" {
  command = plan

  variables {
    node_exporters = false
    secret         = { command = "cat /srv/answer.json" }
    receiver = {
      slack_configs    = [{ channel = "#kafka", api_url_file = "/etc/prometheus/receiver.secret" }]
      opsgenie_configs = [{ api_url = "https://api.eu.opsgenie.com/", api_key_file = "/etc/prometheus/receiver.secret" }]
    }
  }

  assert {
    condition     = yamldecode(output.user_data).runcmd == [["systemctl", "enable", "--now", "--no-block", "lockgate-install.service"]]
    error_message = "Services start before they are installed."
  }

  assert {
    condition     = length(yamldecode(local.files["/etc/prometheus/prometheus.yml"]).scrape_configs[1].http_sd_configs) == 0
    error_message = "Prometheus looks for node exporters that the brokers do not have."
  }

  assert {
    condition     = !strcontains(output.user_data, "0.0.0.0")
    error_message = "A service without a login listens on all addresses."
  }

  assert {
    condition     = length(output.user_data) < 11000
    error_message = "The user data leaves too little room for a cloud's download commands and for receivers."
  }
}

run "shared_dashboards" {
  command = plan

  variables {
    share_dashboards = true
  }

  assert {
    condition     = strcontains(output.user_data, "GF_SERVER_HTTP_ADDR=0.0.0.0")
    error_message = "The jump host cannot reach Grafana."
  }
}

run "a_monitoring_image" {
  command = plan

  variables {
    package = null
    units   = { "agent.service" = "[Service]" }
  }

  assert {
    condition     = strcontains(output.user_data, "/etc/systemd/system/agent.service") && contains(flatten(yamldecode(output.user_data).runcmd), "agent.service")
    error_message = "The cloud's unit is not written, or not started."
  }

  assert {
    condition     = !strcontains(output.user_data, "apt-get") && contains(yamldecode(output.user_data).runcmd, ["systemctl", "start", "var-lib-prometheus.mount"])
    error_message = "A machine with the image needs package repositories, or does not start its services."
  }
}

run "a_secret_in_the_receiver" {
  command = plan

  variables {
    receiver = { slack_configs = [{ api_url = "https://hooks.example.com/secret" }] }
  }

  expect_failures = [output.user_data]
}

run "a_secret_in_the_receiver_of_a_monitoring_image" {
  command = plan

  variables {
    package  = null
    receiver = { webhook_configs = [{ url = "https://example.com", http_config = { basic_auth = { password = "secret" } } }] }
  }

  expect_failures = [output.user_data]
}

run "a_receiver_of_warnings_with_a_secret" {
  command = plan

  variables {
    package = null
    receiver = {
      webhook_configs = [{ url = "https://pager.example.com" }]
      warnings        = { slack_configs = [{ api_url = "https://hooks.example.com/secret" }] }
    }
  }

  assert {
    condition = (
      local.alertmanager.route.routes[1].receiver == local.alertmanager.receivers[1].name &&
      [for receiver in local.alertmanager.receivers : join(" ", keys(receiver))] == ["name webhook_configs", "name slack_configs"]
    )
    error_message = "Warnings do not have their own receiver."
  }

  expect_failures = [output.user_data]
}

run "a_receiver_that_does_not_fit" {
  command = plan

  variables {
    receiver = { webhook_configs = [for number in range(200) : { url = "https://team-${number}.alerts.example.com" }] }
  }

  expect_failures = [output.user_data]
}

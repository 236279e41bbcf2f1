# No secret of a receiver reaches the user data.

variables {
  cluster        = "events"
  cluster_url    = "s3://acme/events"
  bootstrap_host = "events.example.com"
  disk           = "/dev/disk/by-id/data"
}

run "no_secrets" {
  command = plan

  variables {
    receiver = {
      webhook_configs = [
        { url = "https://alerts.example.com:8443/" },
        { url_file = "/etc/prometheus/receiver.secret" },
        { url = "https://alerts.example.com/v1/alerts", http_config = { authorization = { credentials_file = "/etc/prometheus/receiver.secret" } } },
      ]
      victorops_configs = [{ routing_key = "kafka", api_key_file = "/etc/prometheus/receiver.secret" }]
    }
  }
}

run "a_token_in_a_path" {
  command = plan

  variables {
    receiver = { webhook_configs = [{ url = "https://alerts.example.com/hooks/token" }] }
  }

  expect_failures = [output.user_data]
}

run "a_sensitive_url" {
  command = plan

  variables {
    receiver = { warnings = { webhook_configs = [{ url = sensitive("https://alerts.example.com?key=token") }] } }
  }

  expect_failures = [output.user_data]
}

run "a_query_beside_a_login" {
  command = plan

  variables {
    receiver = { webhook_configs = [{ url = "https://alerts.example.com/a?key=token", http_config = { authorization = { credentials_file = "/etc/prometheus/receiver.secret" } } }] }
  }

  expect_failures = [output.user_data]
}

run "a_password_in_a_url" {
  command = plan

  variables {
    receiver = { webhook_configs = [{ url = "https://ana:password@alerts.example.com" }] }
  }

  expect_failures = [output.user_data]
}

run "a_password_of_a_proxy" {
  command = plan

  variables {
    receiver = { slack_configs = [{ api_url_file = "/a", http_config = { proxy_url = "http://ana:password@proxy.example.com" } }] }
  }

  expect_failures = [output.user_data]
}

run "a_header" {
  command = plan

  variables {
    receiver = { webhook_configs = [{ url_file = "/a", http_config = { http_headers = { X-Key = { values = ["token"] } } } }] }
  }

  expect_failures = [output.user_data]
}

run "a_private_key" {
  command = plan

  variables {
    receiver = { email_configs = [{ to = "ops@example.com", tls_config = { key = "key" } }] }
  }

  expect_failures = [output.user_data]
}

run "a_misspelled_kind" {
  command = plan

  variables {
    receiver = { slack_config = [{ api_url = "https://hooks.example.com/token" }] }
  }

  expect_failures = [output.user_data]
}

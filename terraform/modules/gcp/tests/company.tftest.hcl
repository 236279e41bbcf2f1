# What a company's network needs: one address, other logins, secrets, a proxy and own keys.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  name      = "events"
  image     = "projects/acme/global/images/lockgate"
  subnet_id = "projects/acme/regions/europe-west3/subnetworks/private"
}

run "all_of_it" {
  command = plan

  variables {
    client_cidrs  = ["10.0.0.0/8"]
    private_link  = { domain = "kafka.example.com", allowed = ["acme-orders"], nat_cidr = "10.0.255.0/28" }
    public_access = { domain = "public.example.com", cidrs = ["203.0.113.0/24"] }
    secrets       = { kafka = "projects/acme/secrets/kafka" }
    keytab_secret = "kafka"
    issuers       = [{ issuer = "https://login.example.com", audiences = ["kafka"], required_claims = ["groups=kafka"], prefix = "login:" }]
    http_proxy    = { url = "http://proxy.example.com:3128", cidr = "10.9.0.0/24" }
    image_refresh = "today"
    disk_key      = "disks"
  }

  assert {
    condition     = google_compute_service_attachment.this[0].enable_proxy_protocol && strcontains(module.user_data.config, "proxy_protocol_from = [\"10.0.255.0/28\"]")
    error_message = "Brokers do not learn the client's address."
  }

  assert {
    condition     = google_compute_service_attachment.this[0].connection_preference == "ACCEPT_MANUAL" && google_compute_firewall.in["public"].source_ranges == toset(["203.0.113.0/24"])
    error_message = "Others may connect."
  }

  assert {
    condition     = [for rule in google_compute_forwarding_rule.one_address : "${rule.load_balancing_scheme} ${one(rule.ports)}"] == ["INTERNAL 9095", "EXTERNAL 9096"]
    error_message = "A forwarding rule has another port or scope."
  }

  assert {
    condition     = google_secret_manager_secret_iam_member.this["kafka"].secret_id == "kafka" && google_compute_instance_template.this.disk[0].disk_encryption_key[0].kms_key_self_link == var.disk_key
    error_message = "The secret or the key is missing."
  }
}

run "public_access_needs_networks" {
  command = plan

  variables {
    public_access = { domain = "public.example.com", cidrs = [] }
  }

  expect_failures = [var.public_access]
}

run "a_secret_is_not_its_value" {
  command = plan

  variables {
    secrets = { kafka = "correct horse" }
  }

  expect_failures = [var.secrets]
}

run "a_package_for_another_processor" {
  command = plan

  variables {
    package              = "tests/lockgate_amd64.deb"
    package_architecture = "arm64"
  }

  expect_failures = [var.package_architecture]
}

run "fallback_with_other_disks" {
  command = plan

  variables {
    fallback_machine_types = ["n4-standard-2"]
  }

  expect_failures = [var.fallback_machine_types]
}

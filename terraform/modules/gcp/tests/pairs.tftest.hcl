# Each feature works with a package on a stock image, and with an image from Packer.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

override_resource {
  target          = google_service_account.this["broker"]
  override_during = plan
  values          = { email = "broker", member = "serviceAccount:broker" }
}

override_resource {
  target          = google_service_account.this["monitor"]
  override_during = plan
  values          = { email = "monitor", member = "serviceAccount:monitor" }
}

override_resource {
  target          = google_service_account.this["jump"]
  override_during = plan
  values          = { email = "jump", member = "serviceAccount:jump" }
}

variables {
  name      = "events"
  subnet_id = "projects/acme/regions/europe-west3/subnetworks/private"
}

run "package_with_monitoring" {
  command = plan

  variables {
    package    = "tests/lockgate_amd64.deb"
    monitoring = { stock_image = true }
  }

  assert {
    condition = (
      google_compute_firewall.in["monitor"].source_service_accounts == toset(["monitor"]) &&
      contains(one(google_compute_firewall.in["monitor"].allow).ports, "9644") &&
      contains(one(google_compute_firewall.out["monitor"].allow).ports, "9644") &&
      contains(google_compute_forwarding_rule.this.ports, "9644")
    )
    error_message = "The monitoring machine cannot discover the brokers or read their metrics."
  }

  assert {
    condition = (
      google_storage_bucket_iam_member.this["monitor_package"].member == "serviceAccount:monitor" &&
      google_storage_bucket_iam_member.this["monitor_package"].role == "roles/storage.objectViewer" &&
      google_storage_bucket_iam_member.this["monitor_package"].condition[0].expression == "resource.name.startsWith(\"projects/_/buckets/events-acme/objects/packages/events/\")"
    )
    error_message = "The monitoring machine cannot read the package, or can do more."
  }

  assert {
    condition = (
      google_compute_firewall.out["updates"].target_service_accounts == toset(["monitor"]) &&
      contains(google_compute_firewall.out["google"].target_service_accounts, "monitor")
    )
    error_message = "The monitoring machine cannot reach package repositories, or brokers can."
  }

  assert {
    condition     = output.dashboards == null && !contains(keys(google_compute_firewall.in), "dashboards")
    error_message = "Dashboards are shared without a jump host."
  }
}

run "image_with_monitoring" {
  command = plan

  variables {
    image      = "projects/acme/global/images/lockgate"
    monitoring = { image = "projects/acme/global/images/monitoring" }
  }

  assert {
    condition = (
      google_compute_firewall.in["monitor"].source_service_accounts == toset(["monitor"]) &&
      contains(one(google_compute_firewall.in["monitor"].allow).ports, "9644") &&
      contains(one(google_compute_firewall.out["monitor"].allow).ports, "9644") &&
      contains(google_compute_forwarding_rule.this.ports, "9644")
    )
    error_message = "The monitoring machine cannot discover the brokers or read their metrics."
  }

  assert {
    condition     = !contains(keys(google_storage_bucket_iam_member.this), "monitor_package") && !contains(keys(google_compute_firewall.out), "updates")
    error_message = "A monitoring image has permissions that only a stock image needs."
  }
}

run "package_with_registry" {
  command = plan

  variables {
    package         = "tests/lockgate_amd64.deb"
    schema_registry = true
    client_cidrs    = ["10.1.0.0/16"]
  }

  assert {
    condition = (
      contains(one(google_compute_firewall.in["clients"].allow).ports, "8081") &&
      contains(google_compute_forwarding_rule.this.ports, "8081") &&
      strcontains(google_compute_instance_template.this.metadata["user-data"], "schema_registry.enabled = true")
    )
    error_message = "Clients cannot reach the registry."
  }
}

run "image_with_registry" {
  command = plan

  variables {
    image           = "projects/acme/global/images/lockgate"
    schema_registry = true
    client_cidrs    = ["10.1.0.0/16"]
  }

  assert {
    condition = (
      contains(one(google_compute_firewall.in["clients"].allow).ports, "8081") &&
      contains(google_compute_forwarding_rule.this.ports, "8081") &&
      strcontains(google_compute_instance_template.this.metadata["user-data"], "schema_registry.enabled = true")
    )
    error_message = "Clients cannot reach the registry."
  }
}

run "package_with_jump_host" {
  command = plan

  variables {
    package   = "tests/lockgate_amd64.deb"
    jump_host = { ssh_keys = ["ssh-ed25519 AAAA ana", "ssh-ed25519 BBBB pipeline"], cidrs = ["203.0.113.7/32", "198.51.100.0/24"] }
  }

  assert {
    condition = (
      one(google_compute_firewall.in["jump"].allow).ports == tolist(["9093", "9644"]) &&
      one(google_compute_firewall.out["jump"].allow).ports == tolist(["9093", "9644"]) &&
      contains(google_compute_firewall.out["google"].target_service_accounts, "jump") &&
      google_storage_bucket_iam_member.this["jump"].member == "serviceAccount:jump"
    )
    error_message = "The jump host cannot reach the brokers, or cannot publish its host key."
  }

  assert {
    condition = (
      google_compute_firewall.in["ssh"].source_ranges == toset(var.jump_host.cidrs) &&
      tolist(yamldecode(google_compute_instance.jump_host[0].metadata["user-data"]).users[0].ssh_authorized_keys) == tolist(var.jump_host.ssh_keys)
    )
    error_message = "A key or a network cannot use the jump host."
  }
}

run "image_with_jump_host" {
  command = plan

  variables {
    image     = "projects/acme/global/images/lockgate"
    jump_host = { ssh_keys = ["ssh-ed25519 AAAA ana", "ssh-ed25519 BBBB pipeline"], cidrs = ["203.0.113.7/32", "198.51.100.0/24"] }
  }

  assert {
    condition = (
      one(google_compute_firewall.in["jump"].allow).ports == tolist(["9093", "9644"]) &&
      one(google_compute_firewall.out["jump"].allow).ports == tolist(["9093", "9644"]) &&
      contains(google_compute_firewall.out["google"].target_service_accounts, "jump") &&
      google_storage_bucket_iam_member.this["jump"].member == "serviceAccount:jump"
    )
    error_message = "The jump host cannot reach the brokers, or cannot publish its host key."
  }

  assert {
    condition = (
      google_compute_firewall.in["ssh"].source_ranges == toset(var.jump_host.cidrs) &&
      tolist(yamldecode(google_compute_instance.jump_host[0].metadata["user-data"]).users[0].ssh_authorized_keys) == tolist(var.jump_host.ssh_keys)
    )
    error_message = "A key or a network cannot use the jump host."
  }
}

# Google's images of Ubuntu and Debian contain the guest agent for OS Login.
run "package_with_shell_access" {
  command = plan

  variables {
    package      = "tests/lockgate_amd64.deb"
    shell_access = true
  }

  assert {
    condition = (
      contains(google_compute_firewall.in["shells"].target_service_accounts, "broker") &&
      google_compute_instance_template.this.metadata["enable-oslogin"] == "TRUE"
    )
    error_message = "Identity-Aware Proxy cannot reach the brokers, or OS Login is off."
  }
}

run "image_with_shell_access" {
  command = plan

  variables {
    image        = "projects/acme/global/images/lockgate"
    shell_access = true
  }

  assert {
    condition = (
      contains(google_compute_firewall.in["shells"].target_service_accounts, "broker") &&
      google_compute_instance_template.this.metadata["enable-oslogin"] == "TRUE"
    )
    error_message = "Identity-Aware Proxy cannot reach the brokers, or OS Login is off."
  }
}

run "package_with_everything" {
  command = plan

  variables {
    package          = "tests/lockgate_amd64.deb"
    schema_registry  = true
    client_cidrs     = ["10.1.0.0/16"]
    shell_access     = true
    jump_host        = { ssh_keys = ["ssh-ed25519 AAAA ana", "ssh-ed25519 BBBB pipeline"], cidrs = ["203.0.113.7/32", "198.51.100.0/24"] }
    monitoring_cidrs = ["10.2.0.0/16"]
    start_script     = "apt-get install --yes agent"
    monitoring       = { stock_image = true }
  }

  override_resource {
    target          = module.monitoring[0].google_compute_instance.this
    override_during = plan
    values          = { network_interface = { network_ip = "10.0.0.9" } }
  }

  assert {
    condition = (
      strcontains(google_compute_instance_template.this.metadata["user-data"], "apt-get install --yes agent") &&
      length(google_compute_instance_template.this.metadata["user-data"]) < 256 * 1024 &&
      contains(google_compute_firewall.out["updates"].target_service_accounts, "broker")
    )
    error_message = "The start script is missing, exceeds Google's limit for metadata, or cannot reach package repositories."
  }

  assert {
    condition = (
      google_compute_firewall.in["dashboards"].source_service_accounts == toset(["jump"]) &&
      length(google_compute_firewall.in["dashboards"].source_ranges) == 0 &&
      google_compute_firewall.in["dashboards"].target_service_accounts == toset(["monitor"]) &&
      one(google_compute_firewall.in["dashboards"].allow).ports == tolist(["3000"]) &&
      one(google_compute_firewall.out["dashboards"].allow).ports == tolist(["3000"]) &&
      strcontains(google_compute_instance.jump_host[0].metadata["user-data"], "*:3000")
    )
    error_message = "The jump host cannot reach the dashboards, or others can."
  }

  assert {
    condition     = output.dashboards == "ssh -N -L 3000:10.0.0.9:3000 jump@10.0.0.2"
    error_message = "The command for the dashboards differs."
  }
}

run "image_with_everything" {
  command = plan

  variables {
    image            = "projects/acme/global/images/lockgate"
    schema_registry  = true
    client_cidrs     = ["10.1.0.0/16"]
    shell_access     = true
    jump_host        = { ssh_keys = ["ssh-ed25519 AAAA ana", "ssh-ed25519 BBBB pipeline"], cidrs = ["203.0.113.7/32", "198.51.100.0/24"] }
    monitoring_cidrs = ["10.2.0.0/16"]
    start_script     = "apt-get install --yes agent"
    monitoring       = { image = "projects/acme/global/images/monitoring" }
  }

  assert {
    condition = (
      strcontains(google_compute_instance_template.this.metadata["user-data"], "apt-get install --yes agent") &&
      length(google_compute_instance_template.this.metadata["user-data"]) < 256 * 1024 &&
      contains(google_compute_firewall.out["updates"].target_service_accounts, "broker")
    )
    error_message = "The start script is missing, exceeds Google's limit for metadata, or cannot reach package repositories."
  }

  assert {
    condition = length(setsubtract(
      flatten([for rule in google_compute_firewall.in : one(rule.allow).ports if contains(rule.target_service_accounts, "broker")]),
      split(" ", regex("open_ports=\"(.*)\"", file("../../../packer/check"))[0]),
    )) == 0
    error_message = "The module opens a port that the firewall of the Packer image drops."
  }

  assert {
    condition     = output.dashboards == null && !contains(keys(google_compute_firewall.in), "dashboards")
    error_message = "The dashboards of a monitoring image are shared, although they listen on loopback."
  }
}

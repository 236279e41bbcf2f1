# A backup elsewhere, and the first step of a restore.

mock_provider "azurerm" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  name           = "events"
  resource_group = { name = "events", location = "westeurope" }
  image          = "/subscriptions/acme/resourceGroups/lockgate-images/providers/Microsoft.Compute/images/lockgate-0-1-0"
  network_id     = "/subscriptions/acme/virtualNetworks/acme"
  subnet_id      = "/subscriptions/acme/virtualNetworks/acme/subnets/brokers"
}

run "an_existing_bucket" {
  command = plan

  variables {
    backup   = { bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/vault", container = "copies" } }
    settings = { "cluster.backup_interval_ms" = 3600000 }
  }

  assert {
    condition     = output.backup_url == "az://vault/copies/events.backup" && length(module.backup_bucket) == 0
    error_message = "The copies go elsewhere."
  }

  assert {
    condition     = azurerm_role_assignment.backup["source"].role_definition_name == "Storage Blob Data Reader" && strcontains(azurerm_role_assignment.backup["target"].scope, "vault") && !strcontains(azurerm_role_assignment.broker[0].scope, "vault")
    error_message = "The copy may change the cluster, or brokers have rights in the backup."
  }
}

run "the_alarms_with_a_private_link_and_an_immutable_bucket" {
  command = plan

  variables {
    backup       = { immutable = true }
    network_id   = "/subscriptions/acme/resourceGroups/acme/virtualNetworks/acme"
    settings     = { "cluster.backup_interval_ms" = 3600000 }
    private_link = { domain = "private.example.com", allowed = ["12345678-1234-9876-4563-123456789012"], nat_cidr = "10.0.255.0/28" }
  }

  assert {
    condition     = !strcontains(module.backup_user_data[0].user_data, "--keep") && strcontains(module.backup_user_data[0].user_data, "PROXY header")
    error_message = "The alarm never ends."
  }

  assert {
    condition     = azurerm_monitor_metric_alert.this["backup-machine"].criteria[0].metric_namespace == "Microsoft.Compute/virtualMachines"
    error_message = "A stopped backup machine raises no alarm."
  }
}

run "a_restore_with_autoscaling" {
  command = plan

  variables {
    autoscaling    = { min = 3, max = 9 }
    restore_number = 2
    restoring      = true
  }

  assert {
    condition     = azurerm_linux_virtual_machine_scale_set.this.instances == 0 && length(azurerm_monitor_autoscale_setting.this) == 0
    error_message = "Brokers run during the restore."
  }

  assert {
    condition     = strcontains(module.user_data.user_data, "LOCKGATE_CLUSTER__CREATE=false") && strcontains(module.user_data.config, "/events.2")
    error_message = "Brokers may create a cluster, or use the old prefix."
  }
}

run "a_restore_without_a_new_prefix" {
  command = plan

  variables {
    restoring = true
  }

  expect_failures = [var.restore_number]
}

run "a_new_cluster_needs_its_permit" {
  command = plan

  assert {
    condition     = strcontains(module.user_data.user_data, "/etc/lockgate/permit check")
    error_message = "Brokers may create a cluster again."
  }
}

run "an_empty_start" {
  command = plan

  variables {
    restore_number     = 2
    empty_start_number = 2
  }

  assert {
    condition     = azurerm_storage_container.permit.name == "lockgate-permit-2" && strcontains(module.user_data.user_data, "/etc/lockgate/permit check")
    error_message = "The empty start has no permit of its own."
  }
}

run "a_restore_after_an_empty_start" {
  command = plan

  variables {
    restore_number     = 3
    empty_start_number = 2
  }

  assert {
    condition     = !strcontains(module.user_data.user_data, "/etc/lockgate/permit") && strcontains(module.user_data.user_data, "CREATE=false")
    error_message = "Brokers may create a cluster where one is restored."
  }
}

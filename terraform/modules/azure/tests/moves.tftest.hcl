# Changes of the buckets that a plan refuses. The applies create only what the checks keep in the state.

mock_provider "azurerm" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  settings       = { "cluster.backup_interval_ms" = 3600000 }
  name           = "events"
  resource_group = { name = "events", location = "westeurope" }
  image          = "/subscriptions/acme/resourceGroups/lockgate-images/providers/Microsoft.Compute/images/lockgate-0-1-0"
  network_id     = "/subscriptions/acme/virtualNetworks/acme"
  subnet_id      = "/subscriptions/acme/virtualNetworks/acme/subnets/brokers"
}

run "a_backup_in_the_clusters_bucket" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/records", container = "lockgate" }
    backup = { bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/records", container = "lockgate" } }
  }

  expect_failures = [terraform_data.backup_checks]
}

run "a_backup_that_the_machine_cannot_reach" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    backup           = {}
    private_endpoint = false
  }

  expect_failures = [terraform_data.backup_checks]
}

run "a_cluster" {
  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/records", container = "lockgate" }
  }
}

run "later" {
  module {
    source = "../user-data/tests/pause"
  }
}

run "another_bucket" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/other", container = "lockgate" }
  }

  expect_failures = [terraform_data.bucket]
}

run "a_backup_is_added" {
  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/records", container = "lockgate" }
    backup = { bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/vault", container = "lockgate" } }
  }
}

run "still_later" {
  module {
    source = "../user-data/tests/pause"
  }
}

run "no_backup" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/records", container = "lockgate" }
  }

  expect_failures = [terraform_data.backup_checks]
}

run "another_existing_bucket_for_the_backup" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/records", container = "lockgate" }
    backup = { bucket = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/other", container = "lockgate" } }
  }
}

run "no_backup_without_protection" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket              = { account_id = "/subscriptions/other/resourceGroups/vault/providers/Microsoft.Storage/storageAccounts/records", container = "lockgate" }
    deletion_protection = false
  }
}

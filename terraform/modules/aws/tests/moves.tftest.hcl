# Changes of the buckets that a plan refuses. The applies create only what the checks keep in the state.

mock_provider "aws" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  settings   = { "cluster.backup_interval_ms" = 3600000 }
  name       = "events"
  image      = "ami-0123456789abcdef0"
  network_id = "vpc-0123456789abcdef0"
  subnet_ids = ["subnet-a"]
}

run "a_backup_in_the_clusters_bucket" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { name = "records" }
    backup = { bucket = { name = "records" } }
  }

  expect_failures = [terraform_data.backup_checks]
}

run "a_backup_in_the_modules_bucket" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    backup = { bucket = { name = "events-123456789012-eu-central-1" } }
  }

  expect_failures = [terraform_data.backup_checks]
}

run "a_cluster" {
  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { name = "records" }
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
    bucket = { name = "other" }
  }

  expect_failures = [terraform_data.bucket]
}

run "a_backup_is_added" {
  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { name = "records" }
    backup = { bucket = { name = "vault" } }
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
    bucket = { name = "records" }
  }

  expect_failures = [terraform_data.backup_checks]
}

run "another_existing_bucket_for_the_backup" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket = { name = "records" }
    backup = { bucket = { name = "other" } }
  }
}

run "no_backup_without_protection" {
  command = plan

  plan_options {
    target = [terraform_data.backup_checks, terraform_data.bucket]
  }

  variables {
    bucket              = { name = "records" }
    deletion_protection = false
  }
}

# A backup elsewhere, and the first step of a restore.

mock_provider "google" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  name      = "events"
  image     = "projects/acme/global/images/lockgate"
  subnet_id = "projects/acme/regions/europe-west3/subnetworks/private"
}

run "an_existing_bucket" {
  command = plan

  variables {
    backup   = { bucket = { name = "vault" } }
    settings = { "cluster.backup_interval_ms" = 3600000 }
  }

  assert {
    condition     = output.backup_url == "gs://vault/events.backup" && length(module.backup_bucket) == 0
    error_message = "The copies go elsewhere."
  }

  assert {
    condition     = [for grant in local.grants : "${grant.account} ${grant.policy.bucket} ${grant.policy.role}" if grant.account == "backup" || grant.policy.bucket == "vault"] == ["backup events-acme roles/storage.objectViewer", "backup vault roles/storage.objectUser"]
    error_message = "The copy may change the cluster, or brokers have rights in the backup."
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
    condition     = google_compute_region_instance_group_manager.this.target_size == 0 && length(google_compute_region_autoscaler.this) == 0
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
    condition     = google_storage_bucket_object.permit.name == "events.2/admin/create-permit" && strcontains(module.user_data.user_data, "/etc/lockgate/permit check")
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

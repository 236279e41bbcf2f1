# What lockgate_rollout waits for, and the package that machines need meanwhile.

mock_provider "google" {
  source = "./tests/mocks"
}

variables {
  name                = "events"
  package             = "tests/lockgate_amd64.deb"
  subnet_id           = "projects/acme/regions/europe-west3/subnetworks/private"
  deletion_protection = false
  exclude_editors     = false
}

run "first" {
  assert {
    condition     = output.rollout.brokers == 3 && strcontains(google_compute_instance_template.this.metadata["user-data"], "LOCKGATE_REVISION=${output.rollout.revision}")
    error_message = "The brokers do not report the revision of the output."
  }
}

run "the_same_package_at_another_path" {
  command = plan

  variables {
    package = "./tests/lockgate_amd64.deb"
  }

  assert {
    condition     = output.rollout == run.first.rollout && one(values(google_storage_bucket_object.package)).source == "tests/lockgate_amd64.deb"
    error_message = "Another path replaces the brokers, or the package's object, which would delete it."
  }
}

run "autoscaling" {
  command = plan

  variables {
    autoscaling = { min = 4, max = 9 }
  }

  assert {
    condition     = output.rollout.brokers == 4 && output.rollout.revision == run.first.rollout.revision
    error_message = "Autoscaling replaces the brokers, or the apply does not wait for min of them."
  }
}

run "another_machine_type" {
  command = plan

  variables {
    machine_type = "e2-medium"
  }

  assert {
    condition     = output.rollout.revision != run.first.rollout.revision
    error_message = "The apply does not wait for the new machines."
  }
}

# A backup elsewhere, and the first step of a restore.

mock_provider "aws" {
  source          = "./tests/mocks"
  override_during = plan
}

variables {
  name       = "events"
  image      = "ami-0123456789abcdef0"
  network_id = "vpc-0123456789abcdef0"
  subnet_ids = ["subnet-a"]
}

run "an_existing_bucket" {
  command = plan

  variables {
    backup   = { bucket = { name = "vault" }, region = "eu-west-1" }
    settings = { "cluster.backup_interval_ms" = 3600000 }
  }

  assert {
    condition     = output.backup_url == "s3://vault/events.backup?region=eu-west-1" && length(module.backup_bucket) == 0
    error_message = "The copies go elsewhere."
  }

  assert {
    condition = alltrue([
      for statement in jsondecode(aws_iam_role_policy.backup["source"].policy).Statement :
      length(setsubtract(statement.Action, ["s3:GetObject", "s3:ListBucket", "kms:Decrypt"])) == 0
    ]) && !strcontains(aws_iam_policy.this["broker"].policy, "vault")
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
    condition     = aws_autoscaling_group.this.max_size == 0 && aws_autoscaling_group.this.min_size == 0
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

run "a_bucket_for_another_account" {
  command = plan

  module {
    source = "./bucket"
  }

  variables {
    shared_with = ["arn:aws:iam::210987654321:role/copier"]
  }

  assert {
    condition = alltrue([
      for policy in [aws_kms_key.this.policy, aws_s3_bucket_policy.this.policy] :
      jsondecode(policy).Statement[1].Principal.AWS == "arn:aws:iam::210987654321:root" &&
      jsondecode(policy).Statement[1].Condition.ArnEquals["aws:PrincipalArn"] == var.shared_with[0]
    ])
    error_message = "Key and bucket are not shared with exactly this role."
  }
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
    condition     = aws_s3_object.permit.key == "events.2/admin/create-permit" && strcontains(module.user_data.user_data, "/etc/lockgate/permit check")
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

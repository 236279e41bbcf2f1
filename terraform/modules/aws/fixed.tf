# Values that the state keeps, so that no plan replaces a running cluster. The other files read them from here.
#
# Terraform replaces a resource whose name or place is unknown during the plan. All data sources are unknown while something in the
# module's `depends_on` changes. The `input` of these resources is known even then, because its changes are ignored.

locals {
  # A change of these deletes the bucket, the bootstrap address, all brokers, or their rights. The keys are part of the error message.
  wanted = {
    name            = var.name
    network_id      = var.network_id
    identities      = var.identities == null ? "unset" : "set"
    security_groups = var.security_groups == null ? "unset" : var.security_groups.brokers
  }

  # An import or a refresh finds no instances in the state of an earlier release.
  fixed = { for name, value in local.wanted : name => try(terraform_data.fixed[name].input, value) }
}

resource "terraform_data" "fixed" {
  for_each = local.wanted

  input            = each.value
  triggers_replace = var.deletion_protection ? null : [each.value]

  lifecycle {
    ignore_changes = [input]
  }
}

# A postcondition above would fail the refresh of a state that has no instances yet.
resource "terraform_data" "unchanged" {
  for_each = local.wanted

  lifecycle {
    precondition {
      condition     = local.fixed[each.key] == each.value
      error_message = "The cluster is protected: changing ${each.key} from \"${local.fixed[each.key]}\" to \"${each.value}\" would stop all brokers or delete data. Undo the change, or see \"Changes that a plan refuses\" in the module's README.md."
    }
  }
}

resource "terraform_data" "subnets" {
  input            = var.subnet_ids
  triggers_replace = var.deletion_protection ? null : var.subnet_ids

  lifecycle {
    ignore_changes = [input]

    postcondition {
      condition     = length(setsubtract(self.input, var.subnet_ids)) == 0
      error_message = "The cluster is protected: changing subnet_ids from ${jsonencode(self.input)} to ${jsonencode(var.subnet_ids)} would replace the load balancer, and so the bootstrap address. Undo the change, or see \"Changes that a plan refuses\" in the module's README.md."
    }
  }
}

locals {
  provider_account = {
    id         = data.aws_caller_identity.this.account_id
    region     = data.aws_region.this.id
    partition  = data.aws_partition.this.partition
    dns_suffix = data.aws_partition.this.dns_suffix
  }
  kept_account = try(terraform_data.account[0].input, local.provider_account)
}

resource "terraform_data" "account" {
  # Without a count, a missing instance would be unknown, and with it the URL of the cluster.
  count = 1
  input = local.provider_account

  lifecycle {
    ignore_changes = [input]
  }
}

resource "terraform_data" "same_account" {
  lifecycle {
    precondition {
      condition     = local.kept_account.id == data.aws_caller_identity.this.account_id && local.kept_account.region == data.aws_region.this.id
      error_message = "The cluster is in account ${local.kept_account.id} and region ${local.kept_account.region}, but the provider uses ${data.aws_caller_identity.this.account_id} and ${data.aws_region.this.id}. A cluster cannot move: set the provider back, and use another state for a new cluster."
    }
  }
}

resource "terraform_data" "is_arm" {
  input            = contains(data.aws_ec2_instance_type.this.supported_architectures, "arm64")
  triggers_replace = var.machine_type

  lifecycle {
    ignore_changes = [input]
  }
}

# Another bucket or prefix takes the running brokers' rights on their data. A restore may change both, because it removes the brokers.
locals {
  may_move = var.restoring || !var.deletion_protection

  # The first words tell the cases apart while the name of a new bucket is unknown.
  wanted_bucket = var.bucket == null ? "the module's own" : "the existing ${var.bucket.name}"
}

resource "terraform_data" "bucket" {
  input            = local.wanted_bucket
  triggers_replace = local.may_move ? [local.wanted_bucket] : null

  lifecycle {
    ignore_changes = [input]
  }
}

# A plan cannot see whether the brokers were stopped and the objects copied, so it only warns.
check "same_bucket" {
  assert {
    condition     = terraform_data.bucket.input == local.wanted_bucket
    error_message = "Changing bucket from ${terraform_data.bucket.input} cuts running brokers off from their data. Undo the change, or follow \"Move to another bucket\" in docs/clouds.md, which also ends this warning."
  }
}

resource "terraform_data" "restore_number" {
  input = var.restore_number
  # To start empty on purpose, the number is reset together with create_once.
  triggers_replace = [local.may_move ? var.restore_number : null, var.create_once]

  lifecycle {
    ignore_changes = [input]

    postcondition {
      condition     = self.input == var.restore_number
      error_message = "The cluster is protected: changing restore_number from ${self.input} to ${var.restore_number} would cut the brokers off from their data. Set restore_number = ${self.input}, or begin a restore with restoring = true: see docs/cloud-backups.md."
    }
  }
}

# The backup's bucket refuses its deletion only in the apply, which still deletes the machine and the alarm. So the state keeps when the
# protection began, and when that bucket was last added or removed.
resource "terraform_data" "backup_bucket" {
  for_each = { protected = null, changed = local.backup_buckets }

  input            = plantimestamp()
  triggers_replace = [var.deletion_protection, each.value]

  lifecycle {
    ignore_changes = [input]
  }
}

# A plan cannot see whether the bucket was taken out of the state, so it only warns.
check "backup_kept" {
  assert {
    condition     = !var.deletion_protection || local.backup_buckets > 0 || length(distinct([for time in terraform_data.backup_bucket : time.input])) <= 1
    error_message = "While the backup's bucket is in the state, removing backup or setting backup.bucket fails in mid-apply. Undo the change, or follow \"Turn it off or change its bucket\" in docs/cloud-backups.md, which also ends this warning."
  }
}

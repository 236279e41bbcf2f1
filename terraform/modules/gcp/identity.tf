# Permissions. Read access to private/ or write access to shards/ gives full control of the cluster, so brokers, operators and
# clients have separate permissions.

locals {
  # With `identities`, the service accounts exist already, and their owner grants the permissions.
  creates_identities = var.identities == null

  # Maps the last part of each service account's name to the account's key in `identities`.
  identity_keys = merge(
    { broker = "broker" },
    local.has_monitoring ? { monitor = "monitoring" } : {},
    local.has_jump_host ? { jump = "jump_host" } : {},
    local.has_backup ? { backup = "backup" } : {},
  )
  emails = {
    for name, key in local.identity_keys : name => local.creates_identities ? google_service_account.this[name].email : var.identities[key]
  }
}

# Each `access` names a role and the folders that it covers. Each `policy` has the arguments of the resulting role binding.
locals {
  # Operators list objects to tell a cluster that is still starting from a missing permission.
  member_access = {
    broker   = { role = "roles/storage.objectUser", folders = [""], lists = true }
    operator = { role = "roles/storage.objectViewer", folders = ["public/", "admin/"], lists = true }
    client   = { role = "roles/storage.objectViewer", folders = ["public/"], lists = false }
  }

  cluster_location = { bucket = local.bucket.name, prefix = local.prefix }
  cluster_access   = { for name, access in local.member_access : name => merge(access, local.cluster_location) }

  # The backup machine reads from the cluster's bucket and writes to the backup's bucket.
  copied_folders = ["shards/", "private/points/", "private/backup/", "public/ca.pem"]
  backup_access = local.has_backup ? {
    copy_source = merge(local.member_access.client, local.cluster_location, { folders = local.copied_folders })
    copy_target = merge(local.member_access.broker, { bucket = local.backup_bucket.name, prefix = "${var.name}.backup" })
  } : {}

  folder_access = merge(local.cluster_access, local.backup_access)
  folder_policies = {
    for name, access in local.folder_access : name => {
      bucket = access.bucket
      role   = access.role
      condition = {
        title = "${name} of ${var.name}"
        expression = join(" || ", concat(
          [for folder in access.folders : "resource.name.startsWith(\"projects/_/buckets/${access.bucket}/objects/${access.prefix}/${folder}\")"],
          # Google checks the permission to list on the bucket itself, so a role binding cannot restrict listing to a prefix.
          access.lists ? ["resource.name == \"projects/_/buckets/${access.bucket}\""] : [],
        ))
      }
    }
  }
  member_policies = { for name in keys(local.member_access) : name => local.folder_policies[name] }

  objects_path = "projects/_/buckets/${local.bucket.name}/objects"

  # Machines run the packages as root, so they may only read them. Packages are outside the cluster's prefix, where brokers can write.
  package_policy = merge(local.member_policies.client, {
    condition = {
      title      = "packages of ${var.name}"
      expression = "resource.name.startsWith(\"${local.objects_path}/packages/${var.name}/\")"
    }
  })

  metrics_token_policy = merge(local.member_policies.client, {
    condition = {
      title      = "metrics of ${var.name}"
      expression = "resource.name == \"${local.objects_path}/${local.prefix}/admin/metrics.token\""
    }
  })

  # The jump host gets the brokers' role on this one object, because the role for creating objects cannot replace one.
  host_key_policy = merge(local.member_policies.broker, {
    condition = {
      title      = "host key of ${var.name}"
      expression = "resource.name == \"${local.objects_path}/${local.prefix}/public/jump_host.pub\""
    }
  })
}

# A grant gives one policy to one service account.
locals {
  broker_grants = merge(
    { broker = { account = "broker", policy = local.member_policies.broker } },
    local.has_package ? { package = { account = "broker", policy = local.package_policy } } : {},
  )

  monitoring_grants = merge(
    local.has_monitoring ? { monitor = { account = "monitor", policy = local.member_policies.client } } : {},
    local.has_monitoring ? { token = { account = "monitor", policy = local.metrics_token_policy } } : {},
    local.has_stock_monitoring ? { monitor_package = { account = "monitor", policy = local.package_policy } } : {},
  )

  jump_host_grants = local.has_jump_host ? { jump = { account = "jump", policy = local.host_key_policy } } : {}

  grants = merge(local.backup_grants, local.broker_grants, local.monitoring_grants, local.jump_host_grants)
}

resource "google_service_account" "this" {
  for_each = local.creates_identities ? local.identity_keys : {}

  account_id   = "${var.name}-${each.key}"
  display_name = "${title(each.key == "jump" ? "jump host" : each.key)} of ${var.name}"
}

resource "google_storage_bucket_iam_member" "this" {
  for_each = local.creates_identities ? local.grants : {}

  bucket = each.value.policy.bucket
  role   = each.value.policy.role
  member = google_service_account.this[each.value.account].member

  condition {
    title      = each.value.policy.condition.title
    expression = each.value.policy.condition.expression
  }

  # A changed condition replaces the binding, and running brokers must not lose their access meanwhile.
  lifecycle {
    create_before_destroy = true
  }
}

# Lets brokers list the whole bucket, because they often request objects that do not exist yet. Without this permission Google
# answers 403 instead of 404, and a binding with a condition on object names does not count for that check.
resource "google_storage_bucket_iam_member" "names" {
  count = local.creates_identities ? 1 : 0

  bucket = local.bucket.name
  role   = "roles/storage.legacyBucketReader"
  member = google_service_account.this["broker"].member
}

# Values that the state keeps, so that no plan replaces a running cluster. The other files read them from here.
#
# Terraform replaces a resource whose name or place is unknown during the plan. All data sources are unknown while something in the
# module's `depends_on` changes. The `input` of these resources is known even then, because its changes are ignored.

locals {
  # A change of these deletes the bucket, the bootstrap address, all brokers, or their rights. The keys are part of the error message.
  wanted = merge(
    {
      name       = var.name
      subnet_id  = var.subnet_id
      identities = var.identities == null ? "unset" : "set"
    },
    { for backup in var.backup[*] : "backup.region" => lower(coalesce(backup.region, regex("/regions/([^/]+)/", var.subnet_id)[0])) if backup.bucket == null },
  )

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
      # A subnet's link is its id behind a URL.
      condition     = replace(local.fixed[each.key], "/^.*projects/", "") == replace(each.value, "/^.*projects/", "")
      error_message = "The cluster is protected: changing ${each.key} from \"${local.fixed[each.key]}\" to \"${each.value}\" would stop all brokers or delete data. Undo the change, or see \"Changes that a plan refuses\" in the module's README.md."
    }
  }
}

resource "terraform_data" "project" {
  count = length(data.google_storage_project_service_account.this)
  input = data.google_storage_project_service_account.this[0].project

  lifecycle {
    ignore_changes = [input]
  }
}

resource "terraform_data" "same_project" {
  count = length(data.google_storage_project_service_account.this)

  lifecycle {
    precondition {
      condition     = local.project == data.google_storage_project_service_account.this[0].project
      error_message = "The cluster is in project ${local.project}, but the provider uses ${data.google_storage_project_service_account.this[0].project}. A cluster cannot move: set the provider back, and use another state for a new cluster."
    }
  }
}

resource "terraform_data" "network" {
  input            = data.google_compute_subnetwork.this.network
  triggers_replace = local.fixed.subnet_id

  lifecycle {
    ignore_changes = [input]
  }
}

resource "terraform_data" "image_gib" {
  count = length(data.google_compute_image.this)

  input            = data.google_compute_image.this[0].disk_size_gb
  triggers_replace = var.image

  lifecycle {
    ignore_changes = [input]
  }
}

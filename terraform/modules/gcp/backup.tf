# An optional second bucket, and a machine with its own identity that copies restore points there.

locals {
  has_backup            = module.inputs.backup != null
  creates_backup_bucket = local.has_backup ? module.inputs.backup.bucket == null : false
  grants_backup_roles   = local.has_backup && local.creates_identities

  existing_backup_bucket = local.has_backup ? module.inputs.backup.bucket : null
  backup_bucket          = local.creates_backup_bucket ? module.backup_bucket[0].bucket : local.existing_backup_bucket
  backup_url             = local.has_backup ? "gs://${local.backup_bucket.name}/${var.name}.backup" : null

  backup_grants = local.has_backup ? merge(
    { for name in ["copy_source", "copy_target"] : name => { account = "backup", policy = local.folder_policies[name] } },
    local.has_package ? { backup_package = { account = "backup", policy = local.package_policy } } : {},
  ) : {}
}

module "backup_bucket" {
  source = "./bucket"
  count  = local.creates_backup_bucket ? 1 : 0

  name                   = "${var.name}-${local.project}-backup"
  region                 = coalesce(module.inputs.backup.region, local.subnet.region)
  deletion_protection    = var.deletion_protection
  exclude_editors        = var.exclude_editors
  admins                 = var.bucket_admins
  version_retention_days = var.version_retention_days
  tags                   = var.tags
}

module "backup_user_data" {
  source = "../user-data/backup"
  count  = local.has_backup ? 1 : 0

  cluster_url = local.cluster_url
  backup_url  = local.backup_url
  backup      = module.inputs.backup
  settings    = var.settings
  package     = local.package

  report = templatefile("${path.module}/templates/report-backup-age.sh.tftpl", {
    metric_type = google_monitoring_metric_descriptor.backup[0].type
    request     = local.authorized_curl
    project     = local.project
  })
}

# Lets the backup machine list both buckets, so that it gets 404 instead of 403 for a missing object (see identity.tf).
resource "google_storage_bucket_iam_member" "backup_names" {
  for_each = local.grants_backup_roles ? { source = local.bucket.name, target = local.backup_bucket.name } : {}

  bucket = each.value
  role   = "roles/storage.legacyBucketReader"
  member = google_service_account.this["backup"].member
}

resource "google_project_iam_member" "backup" {
  count = local.grants_backup_roles ? 1 : 0

  project = local.project
  role    = "roles/monitoring.metricWriter"
  member  = google_service_account.this["backup"].member
}

resource "google_monitoring_metric_descriptor" "backup" {
  count = local.has_backup ? 1 : 0

  type        = "custom.googleapis.com/lockgate/${replace(var.name, "-", "_")}/backup_age_seconds"
  metric_kind = "GAUGE"
  value_type  = "INT64"
}

resource "google_monitoring_alert_policy" "backup" {
  count = local.has_backup ? 1 : 0

  display_name          = "${var.name}: the newest verified backup is too old"
  combiner              = "OR"
  notification_channels = var.alarm_receivers
  user_labels           = var.tags

  conditions {
    display_name = "Age of the backup"

    condition_threshold {
      filter                  = "resource.type = \"global\" AND metric.type = \"${google_monitoring_metric_descriptor.backup[0].type}\""
      comparison              = "COMPARISON_GT"
      threshold_value         = module.backup_user_data[0].max_age_seconds
      duration                = "600s"
      evaluation_missing_data = "EVALUATION_MISSING_DATA_ACTIVE"

      aggregations {
        alignment_period   = "300s"
        per_series_aligner = "ALIGN_MIN"
      }
    }
  }

  # Google takes a while to recognize a new metric, so the alarm is created after the machine.
  depends_on = [google_compute_instance.backup]
}

# A machine reads its user data only once, so a change here replaces the machine.
resource "terraform_data" "backup_machine" {
  count = local.has_backup ? 1 : 0
  input = [module.backup_user_data[0].user_data, var.image, var.image_refresh]
}

resource "google_compute_instance" "backup" {
  #checkov:skip=CKV_GCP_38:Google's own keys are sufficient for a machine without data.
  count = local.has_backup ? 1 : 0

  name                      = "${var.name}-backup"
  zone                      = "${local.subnet.region}-b"
  machine_type              = local.machine_types.backup
  labels                    = var.tags
  allow_stopping_for_update = true

  metadata = {
    user-data              = module.backup_user_data[0].user_data
    enable-oslogin         = "TRUE"
    block-project-ssh-keys = "TRUE"
  }

  boot_disk {
    kms_key_self_link = var.disk_key

    initialize_params {
      image  = coalesce(var.image, local.machines.broker.image)
      type   = local.machines.backup.disk_type
      labels = var.tags
    }
  }

  network_interface {
    subnetwork = local.fixed.subnet_id
  }

  service_account {
    email  = one(local.backup_emails)
    scopes = ["cloud-platform"]
  }

  shielded_instance_config {
    enable_secure_boot = !local.has_arm_brokers
  }

  lifecycle {
    ignore_changes       = [boot_disk[0].initialize_params[0].image]
    replace_triggered_by = [terraform_data.backup_machine]

    precondition {
      condition     = local.machines.backup.arm == local.has_arm_brokers
      error_message = "backup.machine_type needs the architecture of machine_type."
    }
  }

  depends_on = [google_compute_firewall.out, google_project_iam_member.backup, google_storage_bucket_iam_member.backup_names, google_storage_bucket_iam_member.this]
}

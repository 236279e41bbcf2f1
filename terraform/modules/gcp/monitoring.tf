# Alarms in Cloud Monitoring, which need no extra machine, and an optional machine with Prometheus.

locals {
  has_monitoring       = module.inputs.monitoring != null
  has_stock_monitoring = local.has_monitoring ? module.inputs.monitoring.stock_image : false
  shares_dashboards    = local.has_stock_monitoring && local.has_jump_host

  # With a stock image, the machine installs the brokers' package. If that is for Arm, an Arm type replaces the default e2-small.
  needs_arm_monitoring = local.has_stock_monitoring && local.has_arm_brokers
  arm_replacements     = local.needs_arm_monitoring ? { e2-small = "c4a-standard-1" } : {}
  monitoring_type      = local.has_monitoring ? lookup(local.arm_replacements, module.inputs.monitoring.machine_type, module.inputs.monitoring.machine_type) : "e2-small"
}

resource "google_monitoring_alert_policy" "machines" {
  display_name          = "${var.name}: there are fewer brokers than configured"
  combiner              = "OR"
  notification_channels = var.alarm_receivers
  user_labels           = var.tags

  conditions {
    display_name = "Machines in the group"

    condition_threshold {
      filter = join(" AND ", [
        "resource.type = \"instance_group\"",
        "resource.labels.instance_group_name = \"${google_compute_region_instance_group_manager.this.name}\"",
        "metric.type = \"compute.googleapis.com/instance_group/size\"",
      ])
      comparison              = "COMPARISON_LT"
      threshold_value         = local.min_brokers
      duration                = "600s"
      evaluation_missing_data = "EVALUATION_MISSING_DATA_ACTIVE"

      aggregations {
        alignment_period   = "60s"
        per_series_aligner = "ALIGN_MIN"
      }
    }
  }
}

# A machine whose broker stays unhealthy shuts down, and the group replaces it, possibly again and again. No metric shows this,
# but Google's log of system events does.
resource "google_monitoring_alert_policy" "replaced" {
  display_name          = "${var.name}: a broker's machine has failed and is replaced"
  combiner              = "OR"
  notification_channels = var.alarm_receivers
  user_labels           = var.tags

  documentation {
    content = "The log entry has the reason in `protoPayload.status.message`. If the machine was stopped, its broker was unhealthy for ten minutes. If this happens again, read the serial console of the next machine."
  }

  conditions {
    display_name = "The group repairs a machine"

    condition_matched_log {
      filter = join(" AND ", [
        "resource.type = \"gce_instance\"",
        "log_id(\"cloudaudit.googleapis.com/system_event\")",
        "protoPayload.methodName = \"compute.instances.repair.recreateInstance\"",
        "protoPayload.resourceName =~ \"/instances/${google_compute_region_instance_group_manager.this.base_instance_name}-[a-z0-9]{4}$\"",
      ])
    }
  }

  alert_strategy {
    auto_close = "3600s"

    notification_rate_limit {
      period = "3600s"
    }
  }
}

# Without its bucket a broker is healthy but not ready, so its machine is not replaced. This alarm reads the log, because
# no metric has the results of health checks.
resource "google_monitoring_alert_policy" "unready" {
  display_name          = "${var.name}: a broker is no longer ready"
  combiner              = "OR"
  notification_channels = var.alarm_receivers
  user_labels           = var.tags

  documentation {
    content = "Run `lockgate cluster status`. If no broker is ready, check the bucket and the brokers' permissions on it. A broker that takes long to stop also causes this."
  }

  conditions {
    display_name = "A machine of the group fails its health check"

    condition_matched_log {
      filter = join(" AND ", [
        "resource.type = \"gce_instance_group_manager\"",
        "resource.labels.instance_group_manager_name = \"${google_compute_region_instance_group_manager.this.name}\"",
        "jsonPayload.instanceHealthStateChange.previousDetailedHealthState = \"HEALTHY\"",
        "jsonPayload.instanceHealthStateChange.detailedHealthState = \"UNHEALTHY\"",
      ])
    }
  }

  alert_strategy {
    auto_close = "3600s"

    notification_rate_limit {
      period = "900s"
    }
  }
}

module "monitoring" {
  source = "./monitoring"
  count  = local.has_monitoring ? 1 : 0

  name            = var.name
  disk_key        = var.disk_key
  image           = coalesce(module.inputs.monitoring.image, local.machines.monitoring.image)
  machine_type    = local.machine_types.monitoring
  disk_type       = local.machines.monitoring.disk_type
  secure_boot     = !local.machines.monitoring.arm
  disk_gib        = module.inputs.monitoring.disk_gib
  receiver        = module.inputs.monitoring.receiver
  secret          = module.inputs.monitoring.secret
  region          = local.subnet.region
  subnet_id       = local.fixed.subnet_id
  identities      = var.identities
  service_account = local.emails.monitor
  cluster_url     = local.cluster_url
  bootstrap_host  = google_compute_address.this.address
  tags            = var.tags

  package          = local.has_stock_monitoring ? local.package : null
  node_exporters   = var.image != null
  share_dashboards = local.shares_dashboards
}

# Optional scaling by CPU use. Brokers are added as the load needs them, and removed one at a time.

locals {
  has_autoscaling = module.inputs.autoscaling != null
  runs_autoscaler = local.has_autoscaling && !var.restoring

  min_brokers = local.has_autoscaling ? module.inputs.autoscaling.min : var.broker_count
  max_brokers = local.has_autoscaling ? module.inputs.autoscaling.max : var.broker_count

  # With a null size, the provider keeps the number that the autoscaler has chosen.
  fixed_group_size = local.has_autoscaling ? null : var.broker_count

  # Without balancing, the controller adds no shards for new brokers, so each shard keeps at most one broker busy.
  has_balancing    = try(tobool(var.settings["cluster.balance"]), true)
  shard_count      = try(var.settings["cluster.shards"], 4)
  max_busy_brokers = local.has_balancing ? 100 : local.shard_count
}

resource "google_compute_region_autoscaler" "this" {
  count = local.runs_autoscaler ? 1 : 0

  name   = var.name
  region = local.subnet.region
  target = google_compute_region_instance_group_manager.this.id

  autoscaling_policy {
    min_replicas = module.inputs.autoscaling.min
    max_replicas = module.inputs.autoscaling.max
    # Time for a machine to start, and for its broker to get partitions (seconds).
    cooldown_period = 300

    cpu_utilization {
      target = module.inputs.autoscaling.cpu_percent / 100
    }

    # Removes one broker per window; by default Google removes all surplus brokers at once.
    scale_in_control {
      time_window_sec = 600

      max_scaled_in_replicas {
        fixed = 1
      }
    }
  }
}

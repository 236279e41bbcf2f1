# A machine that forwards SSH connections to brokers and load balancer, for networks without a connection to the cluster's.

locals {
  has_jump_host = module.inputs.jump_host != null

  # Null without a jump host.
  ssh_host = one([for address in google_compute_address.jump_host : "jump@${address.address}"])
}

module "jump_host_user_data" {
  source = "../user-data/jump-host"
  count  = local.has_jump_host ? 1 : 0

  ssh_keys = module.inputs.jump_host.ssh_keys
  ports    = concat(local.forwarded_ports, local.shares_dashboards ? [local.ports.dashboards] : [])
  # At the first start, Google's agent would replace the host key that cloud-init has created and this machine publishes.
  files   = { "/etc/default/instance_configs.cfg" = "[InstanceSetup]\nset_host_keys = false\n" }
  publish = "${local.authorized_curl} --upload-file \"$1\" 'https://storage.googleapis.com/${local.bucket.name}/${local.prefix}/public/jump_host.pub'"
}

# A machine reads its user data only once, so a change here replaces the machine.
resource "terraform_data" "jump_host_user_data" {
  count = local.has_jump_host ? 1 : 0
  input = module.jump_host_user_data[0].user_data
}

resource "google_compute_address" "jump_host" {
  count = local.has_jump_host ? 1 : 0

  name   = "${var.name}-jump"
  region = local.subnet.region
  labels = var.tags
}

resource "google_compute_instance" "jump_host" {
  #checkov:skip=CKV_GCP_38:Google's own keys are sufficient for a machine without data.
  #checkov:skip=CKV_GCP_40:The machine is there to be reached from other networks.
  count = local.has_jump_host ? 1 : 0

  name = "${var.name}-jump"
  # Every region has a zone b.
  zone                      = "${local.subnet.region}-b"
  machine_type              = module.inputs.jump_host.machine_type
  labels                    = var.tags
  allow_stopping_for_update = true

  metadata = {
    user-data = module.jump_host_user_data[0].user_data
    # SSH keys in metadata are ignored. The machine's own configuration admits only its user `jump`, who has no second factor.
    enable-oslogin         = "TRUE"
    enable-oslogin-2fa     = "FALSE"
    block-project-ssh-keys = "TRUE"
    serial-port-enable     = "FALSE"
  }

  boot_disk {
    kms_key_self_link = var.disk_key

    initialize_params {
      image  = local.machines.jump_host.image
      type   = local.machines.jump_host.disk_type
      labels = var.tags
    }
  }

  network_interface {
    subnetwork = local.fixed.subnet_id

    access_config {
      nat_ip = google_compute_address.jump_host[0].address
    }
  }

  service_account {
    email  = one(local.jump_host_emails)
    scopes = ["cloud-platform"]
  }

  shielded_instance_config {
    enable_secure_boot          = !local.machines.jump_host.arm
    enable_vtpm                 = true
    enable_integrity_monitoring = true
  }

  lifecycle {
    # A newer image does not replace the machine, which installs updates itself.
    ignore_changes       = [boot_disk[0].initialize_params[0].image]
    replace_triggered_by = [terraform_data.jump_host_user_data]
  }

  depends_on = [
    google_compute_firewall.in,
    google_compute_firewall.out,
    google_storage_bucket_iam_member.this,
  ]
}

locals {
  version = split("_", basename(var.package))[1]
  # As in the names of packages: amd64 or arm64.
  architecture = trimsuffix(split("_", basename(var.package))[2], ".deb")
  arm          = local.architecture == "arm64"
  family       = "${var.monitoring ? "lockgate-monitoring" : "lockgate"}${local.arm ? "-arm64" : ""}"
  # The image has the same name in each cloud. Google allows no dots.
  name = "${local.family}-${replace(local.version, ".", "-")}-${formatdate("YYYYMMDDhhmm", timestamp())}"
  tags = {
    Name          = local.name
    Version       = local.version
    PackageSHA256 = var.package_sha256
  }

  # The build machine has only a private address, so Packer's public one does not matter.
  aws_private    = var.aws_subnet_id != "" && !var.public_ip
  private_ranges = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]

  # An id of Azure has 9 parts for a managed image, and more in a gallery.
  base      = split("/", var.base_image)
  by_filter = var.base_image == ""

  azure_subnet  = split("/", var.azure_subnet_id)
  azure_gallery = split("/", var.azure_gallery_image_id)
  # Those of the public cloud: https://learn.microsoft.com/azure/reliability/regions-list
  azure_regions_without_zones = [
    "australiacentral", "australiacentral2", "australiasoutheast", "brazilsoutheast", "canadaeast", "francesouth", "germanynorth",
    "koreasouth", "northcentralus", "norwaywest", "southafricawest", "southindia", "swedensouth", "switzerlandwest", "uaecentral",
    "ukwest", "westcentralus", "westindia", "westus",
  ]
  azure_zone_redundant = var.azure_zone_redundant && !contains(local.azure_regions_without_zones, lower(replace(var.azure_location, " ", "")))

  google_machine_type = var.google_machine_type != "" ? var.google_machine_type : local.arm ? "c4a-standard-1" : "e2-small"
}

source "amazon-ebs" "lockgate" {
  region        = var.aws_region
  ami_name      = local.name
  instance_type = var.aws_machine_type != "" ? var.aws_machine_type : local.arm ? "t4g.small" : "t3.small"
  ssh_username  = coalesce(var.base_user, "admin")
  encrypt_boot  = true
  kms_key_id    = var.aws_key
  tags          = local.tags
  snapshot_tags = local.tags
  run_tags      = local.tags

  source_ami = var.base_image

  dynamic "source_ami_filter" {
    for_each = local.by_filter ? [1] : []
    content {
      owners      = [lookup(var.base_filter, "owner", "136693071363")] # Debian
      most_recent = true
      filters = {
        name                = lookup(var.base_filter, "name", "debian-13-${local.architecture}-*")
        root-device-type    = "ebs"
        virtualization-type = "hvm"
      }
    }
  }

  subnet_id                   = var.aws_subnet_id
  associate_public_ip_address = var.aws_subnet_id == "" ? null : var.public_ip

  temporary_security_group_source_cidrs     = length(var.access_cidrs) == 0 && local.aws_private ? local.private_ranges : var.access_cidrs
  temporary_security_group_source_public_ip = length(var.access_cidrs) == 0 && !local.aws_private

  # Require tokens for the metadata service, on the build machine and on all machines with the image.
  imds_support = "v2.0"
  metadata_options {
    http_endpoint = "enabled"
    http_tokens   = "required"
  }
}

# Azure and Google encrypt images by default.
source "azure-arm" "lockgate" {
  use_azure_cli_auth = true
  vm_size            = var.azure_machine_type != "" ? var.azure_machine_type : local.arm ? "Standard_D2ps_v5" : "Standard_D2as_v5"
  os_type            = "Linux"
  image_publisher    = local.by_filter ? lookup(var.base_filter, "publisher", "Debian") : null
  image_offer        = local.by_filter ? lookup(var.base_filter, "offer", "debian-13") : null
  image_sku          = local.by_filter ? lookup(var.base_filter, "sku", local.arm ? "13-arm64" : "13-gen2") : null
  azure_tags         = local.tags

  custom_managed_image_resource_group_name = length(local.base) == 9 ? local.base[4] : null
  custom_managed_image_name                = length(local.base) == 9 ? local.base[8] : null

  dynamic "shared_image_gallery" {
    for_each = length(local.base) > 9 ? [1] : []
    content {
      subscription   = local.base[2]
      resource_group = local.base[4]
      gallery_name   = local.base[8]
      image_name     = local.base[10]
      image_version  = try(local.base[12], null)
    }
  }

  security_type       = var.azure_trusted_launch ? "TrustedLaunch" : null
  secure_boot_enabled = var.azure_trusted_launch
  vtpm_enabled        = var.azure_trusted_launch

  # An existing group has a location.
  location                  = var.azure_build_resource_group == "" ? var.azure_location : null
  build_resource_group_name = var.azure_build_resource_group

  virtual_network_resource_group_name    = var.azure_subnet_id == "" ? null : local.azure_subnet[4]
  virtual_network_name                   = var.azure_subnet_id == "" ? null : local.azure_subnet[8]
  virtual_network_subnet_name            = var.azure_subnet_id == "" ? null : local.azure_subnet[10]
  private_virtual_network_with_public_ip = var.azure_subnet_id != "" && var.public_ip
  # In an existing network, its own security group decides.
  allowed_inbound_ip_addresses = var.azure_subnet_id == "" ? var.access_cidrs : null

  # Azure has no managed images for Arm.
  managed_image_name                = local.arm || var.azure_gallery_image_id != "" ? null : local.name
  managed_image_resource_group_name = local.arm || var.azure_gallery_image_id != "" ? null : var.azure_resource_group
  managed_image_zone_resilient      = local.azure_zone_redundant

  dynamic "shared_image_gallery_destination" {
    for_each = var.azure_gallery_image_id == "" ? [] : [local.azure_gallery]
    content {
      subscription         = shared_image_gallery_destination.value[2]
      resource_group       = shared_image_gallery_destination.value[4]
      gallery_name         = shared_image_gallery_destination.value[8]
      image_name           = shared_image_gallery_destination.value[10]
      image_version        = formatdate("YYYY.M.Dhhmm", timestamp())
      storage_account_type = local.azure_zone_redundant ? "Standard_ZRS" : "Standard_LRS"
    }
  }
}

source "googlecompute" "lockgate" {
  project_id        = var.google_project
  zone              = var.google_zone
  image_name        = local.name
  image_family      = local.family
  image_description = "Lockgate ${local.version}, package ${var.package_sha256}"
  image_labels      = { version = replace(local.version, ".", "-") }
  ssh_username      = coalesce(var.base_user, "ubuntu")
  # Google's Debian images do not read user data.
  source_image            = local.by_filter ? null : basename(var.base_image)
  source_image_family     = local.by_filter ? lookup(var.base_filter, "family", "ubuntu-2404-lts-${local.architecture}") : null
  source_image_project_id = [local.by_filter ? lookup(var.base_filter, "project", "ubuntu-os-cloud") : local.base[1]]

  machine_type = local.google_machine_type
  # Machines of the fourth generation, such as c4a, support no other disks than Hyperdisk.
  disk_type = can(regex("^[a-z]+4", local.google_machine_type)) ? "hyperdisk-balanced" : "pd-standard"
  # As large as the source image. Machines refuse disks that are smaller than their image.
  disk_size = var.google_disk_gib

  subnetwork       = var.google_subnet_id
  omit_external_ip = !var.public_ip
  use_internal_ip  = !var.public_ip
  use_iap          = var.google_iap
}

source "qemu" "lockgate" {
  iso_url          = "${var.qemu_folder}/base.qcow2"
  iso_checksum     = "none"
  disk_image       = true
  skip_resize_disk = true
  cd_files         = ["${var.qemu_folder}/user-data", "${var.qemu_folder}/meta-data"]
  cd_label         = "cidata"
  # Without this, cloud-init stays disabled if the CD appears late.
  qemuargs         = [["-smbios", "type=1,serial=ds=nocloud"]]
  accelerator      = var.qemu_accelerator
  memory           = 1024
  headless         = true
  ssh_agent_auth   = true
  ssh_username     = coalesce(var.base_user, "debian")
  ssh_timeout      = "20m"
  shutdown_command = "sudo systemctl poweroff"
  output_directory = "${var.qemu_folder}/image"
  vm_name          = "lockgate.qcow2"
}

# Runs the same steps on an existing machine, in seconds and without an image.
source "null" "lockgate" {
  ssh_host       = var.machine
  ssh_username   = "root"
  ssh_agent_auth = true
}

# The machines on which the image is built: one for each cloud, one in qemu, and an existing machine. build.pkr.hcl has the steps.

locals {
  # The package's file name is lockgate_VERSION_ARCHITECTURE.deb, where the architecture is amd64 or arm64.
  version      = split("_", basename(var.package))[1]
  architecture = trimsuffix(split("_", basename(var.package))[2], ".deb")
  arm          = local.architecture == "arm64"

  # The image has the same name in each cloud. The name has no dots, because Google does not allow them.
  family = "${var.monitoring ? "lockgate-monitoring" : "lockgate"}${local.arm ? "-arm64" : ""}"
  name   = "${local.family}-${replace(local.version, ".", "-")}-${formatdate("YYYYMMDDhhmm", timestamp())}"
  tags = {
    Name          = local.name
    Version       = local.version
    PackageSHA256 = var.package_sha256
  }

  # If the build machine in AWS has only a private address, Packer connects from a private range and not from its public address.
  aws_private    = var.aws_subnet_id != "" && !var.public_ip
  private_ranges = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]

  # Without base_image, a filter selects the newest base image.
  base_by_filter = var.base_image == ""

  # Azure's ids are paths. After the split, [2] is the subscription, [4] the resource group, [8] the resource, and [10] its child.
  # The id of a managed image has 9 parts, and that of an image in a gallery has more.
  base_image_parts    = split("/", var.base_image)
  azure_subnet_parts  = split("/", var.azure_subnet_id)
  azure_gallery_parts = split("/", var.azure_gallery_image_id)

  azure_base_is_managed    = length(split("/", var.base_image)) == 9
  azure_base_is_in_gallery = length(split("/", var.base_image)) > 9
  azure_has_subnet         = var.azure_subnet_id != ""
  azure_has_gallery        = var.azure_gallery_image_id != ""

  # This list covers Azure's public cloud: https://learn.microsoft.com/azure/reliability/regions-list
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
    for_each = local.base_by_filter ? [1] : []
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

  # Without access_cidrs, SSH is allowed from the private ranges if the machine is private, and otherwise from Packer's public address.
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
  image_publisher    = local.base_by_filter ? lookup(var.base_filter, "publisher", "Debian") : null
  image_offer        = local.base_by_filter ? lookup(var.base_filter, "offer", "debian-13") : null
  image_sku          = local.base_by_filter ? lookup(var.base_filter, "sku", local.arm ? "13-arm64" : "13-gen2") : null
  azure_tags         = local.tags

  custom_managed_image_resource_group_name = local.azure_base_is_managed ? local.base_image_parts[4] : null
  custom_managed_image_name                = local.azure_base_is_managed ? local.base_image_parts[8] : null

  dynamic "shared_image_gallery" {
    for_each = local.azure_base_is_in_gallery ? [1] : []
    content {
      subscription   = local.base_image_parts[2]
      resource_group = local.base_image_parts[4]
      gallery_name   = local.base_image_parts[8]
      image_name     = local.base_image_parts[10]
      image_version  = try(local.base_image_parts[12], null)
    }
  }

  security_type       = var.azure_trusted_launch ? "TrustedLaunch" : null
  secure_boot_enabled = var.azure_trusted_launch
  vtpm_enabled        = var.azure_trusted_launch

  # An existing resource group determines the location.
  location                  = var.azure_build_resource_group == "" ? var.azure_location : null
  build_resource_group_name = var.azure_build_resource_group

  virtual_network_resource_group_name    = local.azure_has_subnet ? local.azure_subnet_parts[4] : null
  virtual_network_name                   = local.azure_has_subnet ? local.azure_subnet_parts[8] : null
  virtual_network_subnet_name            = local.azure_has_subnet ? local.azure_subnet_parts[10] : null
  private_virtual_network_with_public_ip = local.azure_has_subnet && var.public_ip
  # In an existing subnet, the subnet's own security group decides who may connect.
  allowed_inbound_ip_addresses = local.azure_has_subnet ? null : var.access_cidrs

  # The result is a managed image unless it goes into a gallery. Azure has no managed images for Arm.
  managed_image_name                = local.arm || local.azure_has_gallery ? null : local.name
  managed_image_resource_group_name = local.arm || local.azure_has_gallery ? null : var.azure_resource_group
  managed_image_zone_resilient      = local.azure_zone_redundant

  dynamic "shared_image_gallery_destination" {
    for_each = local.azure_has_gallery ? [1] : []
    content {
      subscription         = local.azure_gallery_parts[2]
      resource_group       = local.azure_gallery_parts[4]
      gallery_name         = local.azure_gallery_parts[8]
      image_name           = local.azure_gallery_parts[10]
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
  # The default base image is Ubuntu, because Google's Debian images do not read user data.
  source_image            = local.base_by_filter ? null : basename(var.base_image)
  source_image_family     = local.base_by_filter ? lookup(var.base_filter, "family", "ubuntu-2404-lts-${local.architecture}") : null
  source_image_project_id = [local.base_by_filter ? lookup(var.base_filter, "project", "ubuntu-os-cloud") : local.base_image_parts[1]]

  machine_type = local.google_machine_type
  # Machines of the fourth generation, such as c4a, support only Hyperdisk.
  disk_type = can(regex("^[a-z]+4", local.google_machine_type)) ? "hyperdisk-balanced" : "pd-standard"
  # The disk has the base image's size and no more, because machines cannot have a disk that is smaller than their image.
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

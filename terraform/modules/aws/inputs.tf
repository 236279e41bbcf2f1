# Terraform drops an unknown key without a word when it converts a value to an object type. So variables that are objects have the type
# `any`, and get their types and defaults from the module below. The other files read them from there.

module "inputs" {
  source = "./inputs"

  autoscaling      = var.autoscaling
  mirror_sources   = var.mirror_sources
  cloud_identities = var.cloud_identities
  dns              = var.dns
  jump_host        = var.jump_host
  bucket           = var.bucket
  monitoring       = var.monitoring
  private_link     = var.private_link
  public_access    = var.public_access
  http_proxy       = var.http_proxy
  backup           = var.backup
}

locals {
  given_objects = {
    autoscaling      = var.autoscaling
    mirror_sources   = var.mirror_sources
    cloud_identities = var.cloud_identities
    dns              = var.dns
    jump_host        = var.jump_host
    bucket           = var.bucket
    monitoring       = var.monitoring
    private_link     = var.private_link
    public_access    = var.public_access
    http_proxy       = var.http_proxy
    backup           = var.backup
  }
}

module "known_keys" {
  source   = "../user-data/known-keys"
  for_each = toset(keys(local.given_objects))

  name  = each.key
  given = local.given_objects[each.key]
  typed = module.inputs[each.key]
}

# Terraform drops an unknown key without a word when it converts a value to an object type. So variables that are objects have the type
# `any`, and get their types and defaults from the module below. The other files read them from there.

module "inputs" {
  source = "./inputs"

  resource_group = var.resource_group
  key            = var.key
}

locals {
  given_objects = {
    resource_group = var.resource_group
    key            = var.key
  }
}

module "known_keys" {
  source   = "../../user-data/known-keys"
  for_each = toset(keys(local.given_objects))

  name  = each.key
  given = local.given_objects[each.key]
  typed = module.inputs[each.key]
}

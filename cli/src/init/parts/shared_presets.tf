# Chooses machines and settings for the size, and verifies the package.
module "presets" {
  source = "./modules/presets"

  cloud        = "{{ cloud }}"
  folder       = path.module
  package      = var.package
  image        = var.image
  size         = var.size
  machine_type = var.machine_type
  monitoring   = var.monitoring
  backup       = var.backup
}

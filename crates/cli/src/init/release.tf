# The release of Lockgate that this folder uses. `lockgate init --update` changes it: see "Upgrade" in README.md.
locals {
  release = jsondecode(file("${path.module}/lockgate-release.json"))
}

# The checksum is verified because a different package would replace every broker. The check is a validation, since a precondition
# can be skipped with -target.
variable "package" {
  description = "File name of the broker's package in this folder. It must have the checksum in lockgate-release.json."
  type        = string
  default     = "lockgate.deb"

  validation {
    condition     = var.image != null || try(filesha256("${path.module}/${var.package}") == local.release.package.sha256, false)
    error_message = "${var.package} is missing, or is not the package of release ${local.release.version} in lockgate-release.json. Get it with `lockgate init {{ cloud }} --output . --restore --release FOLDER`, where FOLDER has that release's files. To change the release, use --update."
  }
}

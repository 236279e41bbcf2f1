output "files" {
  description = "Files for the machine: their content by path."
  value = {
    "/etc/lockgate/install"                  = local.script
    "/etc/systemd/system/${local.unit_name}" = local.unit_text
  }
}

output "unit" {
  description = "Name of the systemd unit to enable."
  value       = local.unit_name
}

# User data that makes a machine part of a cluster. It is the same for all clouds and brokers: each broker
# finds its own address and zone, so adding one does not change the others. It contains no secrets; these are in the bucket.

locals {
  registry = { "schema_registry.enabled" = true, "schema_registry.bind" = "0.0.0.0:8081" }
  settings = merge(var.settings, var.schema_registry ? local.registry : null, local.login_settings, {
    "cluster.url"               = var.cluster_url
    "cluster.bind"              = "0.0.0.0:9094"
    "cluster.advertised"        = "auto"
    "cluster.bootstrap_servers" = var.bootstrap_servers
    "cluster.zone"              = "auto"
    "http.bind"                 = "0.0.0.0:9644"
    "http.tls"                  = true
  })

  # Strings, numbers and lists have the same format in JSON and TOML. Names of topic configs contain dots.
  lines = [
    for key, value in local.settings :
    "${replace(key, "/^topic_defaults\\.(.*)$/", "topic_defaults.\"$1\"")} = ${jsonencode(value)}"
    if key != "hold_features"
  ]

  config = <<-EOT
    ${join("\n", local.lines)}

    [[listeners]]
    name = "clients"
    bind = "0.0.0.0:9093"
    advertised = "auto"${local.logins}
  EOT

  # All clouds show a machine's serial console. It gets the end of the log when the broker fails, and while it waits for its cluster.
  show_log = "{ journalctl --sync; journalctl --unit lockgate --lines 20 --output cat --no-pager; } >>/dev/console"
  report = {
    "/etc/systemd/system/lockgate.service.d/report.conf" = templatefile("${path.module}/templates/report.conf.tftpl", {
      show_log = local.show_log
    })

    "/etc/systemd/system/lockgate-report.service" = templatefile("${path.module}/templates/lockgate-report.service.tftpl", {
      show_log = local.show_log
    })
  }

  # It is started, not enabled, so it runs once. The shell runs a file without "#!" itself.
  start_script_path = "/etc/lockgate/start-script"
  start_script = var.start_script == null ? {} : {
    (local.start_script_path) = var.start_script

    "/etc/systemd/system/lockgate-start-script.service" = templatefile("${path.module}/templates/lockgate-start-script.service.tftpl", {
      start_script_path = local.start_script_path
    })
  }

  # Without waiting, because a broker is ready only when its cluster is. The script runs after the installation, so that it does not
  # find the package manager locked.
  start = concat(
    [["systemctl", "enable", "--now", "--no-block", "lockgate.service"]],
    var.start_script == null ? [] : [["systemctl", "start", "--no-block", "lockgate-start-script.service"]],
  )

  # A broker does not start with an unknown setting, and Terraform does not know its release. So the machine asks the broker first.
  zone_subnets = sort(distinct(concat(var.zone_subnets, try(tolist(var.settings["cluster.zone_subnets"]), []))))
  zones = length(var.zone_subnets) == 0 ? {} : {
    "/etc/lockgate/zones" = "LOCKGATE_CLUSTER__ZONE_SUBNETS=${join(",", local.zone_subnets)}\n"

    "/etc/systemd/system/lockgate.service.d/zones.conf" = file("${path.module}/templates/zones.conf")
  }

  # Release 0.3.0 refuses this key in its file and ignores the variable, so a rollback needs no other settings.
  hold_features = { for key, value in var.settings : "LOCKGATE_HOLD_FEATURES" => tostring(value) if key == "hold_features" }
  restored      = var.restored ? { LOCKGATE_CLUSTER__CREATE = "false" } : {}

  environment = merge(var.environment, local.hold_features, local.restored, var.http_proxy == null ? {} : {
    HTTPS_PROXY = var.http_proxy.url
    NO_PROXY    = join(",", concat(["localhost", "127.0.0.1", "169.254.169.254", "metadata.google.internal"], var.http_proxy.no_proxy))
  })

  units = merge(var.units, !var.power_off ? {} : {
    "lockgate-health.service" = file("${path.module}/templates/lockgate-health.service")
  })

  files = merge(
    { "/etc/lockgate/lockgate.toml" = local.config },
    local.report,
    local.start_script,
    one(module.package[*].files),
    local.zones,
    local.permit_files,
    local.login_files,
    local.secret_files,
    { for name, text in local.units : "/etc/systemd/system/${name}" => text },
    length(local.environment) == 0 ? {} : {
      "/etc/lockgate/environment" = join("", [for name, value in local.environment : "${name}=${value}\n"])
    },
  )

  # The firewall of a Packer image drops the ports of further listeners. Rules in its file outlast a reload and a reboot.
  open_ports = [for listener in var.listeners : ["sh", "-c", templatefile("${path.module}/templates/open-port.sh.tftpl", {
    port = listener.port
  })] if var.own_image]

  commands = concat(
    local.open_ports,
    var.package == null ? local.start : [],
    [for unit in concat(module.package[*].unit, keys(local.units), local.secret_units) : ["systemctl", "enable", "--now", "--no-block", unit]],
  )

  # Brokers report it, so that a rollout can tell new machines from old ones. Releases without the setting ignore the variable.
  revision = substr(sha256(jsonencode([local.files, local.commands, var.machine])), 0, 12)
  revision_file = {
    "/etc/systemd/system/lockgate.service.d/revision.conf" = "[Service]\nEnvironment=LOCKGATE_REVISION=${local.revision}\n"
  }

  cloud_init = {
    write_files = [
      for path, content in merge(local.files, local.revision_file) :
      merge({ path = path, content = content }, path == local.start_script_path ? { permissions = "0700" } : {})
    ]
    runcmd = local.commands
  }
  user_data = "#cloud-config\n${yamlencode(local.cloud_init)}"

  # Base64 counts bytes instead of characters. What fits stays uncompressed, because a change replaces the machines.
  fits      = length(base64encode(local.user_data)) / 4 * 3 <= var.limit.bytes
  base64    = local.fits || !var.limit.gzip ? base64encode(local.user_data) : base64gzip(local.user_data)
  own_text  = yamlencode({ files = [merge(local.start_script, local.login_files)] })
  too_large = "The machines' user data exceeds the cloud's limit of ${var.limit.bytes} bytes. Shorten start_script and let it download the rest, or put fewer certificates into client_ca_pem."
}

module "package" {
  source = "../package"
  count  = var.package == null ? 0 : 1

  package = var.package
  after   = [for command in local.start : join(" ", command)]
}

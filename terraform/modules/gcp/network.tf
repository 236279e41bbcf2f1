# Security groups, and the load balancer that is the bootstrap server. All other connections are refused.

locals {
  # If the same apply creates the zone, the plan knows whether `zone` is null, but not whether `zone_id` is.
  dns_zone_ids = var.dns == null ? [] : concat(var.dns.zone[*].id, var.dns.zone_id[*])

  ports  = { clients = 9093, registry = 8081, brokers = 9094, private = 9095, public = 9096, operations = 9644, machine = 9100, dashboards = 3000 }
  subnet = regex("projects/(?P<project>[^/]+)/regions/(?P<region>[^/]+)/subnetworks/(?P<name>[^/]+)$", local.fixed.subnet_id)

  broker    = local.emails.broker
  monitor   = [for name, email in local.emails : email if name == "monitor"]
  jump_host = [for name, email in local.emails : email if name == "jump"]

  clients   = concat([local.ports.clients], var.schema_registry ? [local.ports.registry] : [])
  peers     = concat([local.ports.clients, local.ports.brokers], values(local.listeners)[*].port)
  metrics   = [local.ports.operations, local.ports.machine]
  forwarded = [local.ports.clients, local.ports.operations]

  # Ubuntu and Debian download packages and security updates by HTTP, and verify their signatures.
  installers        = concat(local.jump_host, local.has_stock_monitoring ? local.monitor : [], var.start_script == null ? [] : [local.broker])
  dashboard_clients = local.shares_dashboards ? local.jump_host : []

  # Sources are networks or service accounts.
  inbound = {
    clients  = { networks = var.client_cidrs, accounts = [], to = [local.broker], ports = local.clients }
    brokers  = { networks = [], accounts = [local.broker], to = [local.broker], ports = local.peers }
    monitor  = { networks = [], accounts = local.monitor, to = [local.broker], ports = local.metrics }
    jump     = { networks = [], accounts = local.jump_host, to = [local.broker], ports = local.forwarded }
    ssh      = { networks = try(var.jump_host.cidrs, []), accounts = [], to = local.jump_host, ports = [22] }
    watchers = { networks = var.monitoring_cidrs, accounts = [], to = [local.broker], ports = local.metrics }
    private  = { networks = var.private_link == null ? [] : concat(var.client_cidrs, local.nat_cidrs), accounts = [], to = [local.broker], ports = [local.ports.private] }
    public   = { networks = try(var.public_access.cidrs, []), accounts = [], to = [local.broker], ports = [local.ports.public] }
    # Grafana has no login.
    dashboards = { networks = [], accounts = local.dashboard_clients, to = local.monitor, ports = [local.ports.dashboards] }
    # Address ranges of Google's health checks and of Identity-Aware Proxy.
    probes = { networks = concat(["35.191.0.0/16", "130.211.0.0/22"], var.public_access == null ? [] : ["209.85.152.0/22", "209.85.204.0/22"]), accounts = [], to = [local.broker], ports = [local.ports.operations] }
    shells = { networks = var.shell_access ? ["35.235.240.0/20"] : [], accounts = [], to = concat([local.broker], local.monitor), ports = [22] }
  }
  outbound = merge({
    brokers = { from = [local.broker], ports = local.peers, network = data.google_compute_subnetwork.this.ip_cidr_range }
    monitor = { from = local.monitor, ports = local.metrics, network = data.google_compute_subnetwork.this.ip_cidr_range }
    jump    = { from = local.jump_host, ports = local.forwarded, network = data.google_compute_subnetwork.this.ip_cidr_range }
    google  = { from = concat([local.broker], local.monitor, local.jump_host, local.copier), ports = [443], network = "0.0.0.0/0" }
    updates = { from = local.installers, ports = [80], network = "0.0.0.0/0" }

    dashboards = { from = local.dashboard_clients, ports = [local.ports.dashboards], network = data.google_compute_subnetwork.this.ip_cidr_range }
    }, {
    for index, source in var.mirror_sources : "mirror-${index}" => { from = [local.broker], ports = [source.port], network = source.cidr }
    }, {
    for proxy in var.http_proxy[*] : "proxy" => { from = [local.broker], ports = [tonumber(regex("[0-9]+$", proxy.url))], network = proxy.cidr }
  })
}

data "google_compute_subnetwork" "this" {
  project = local.subnet.project
  region  = local.subnet.region
  name    = local.subnet.name
}

resource "google_compute_firewall" "in" {
  # A rule without sources would allow all connections.
  for_each = { for name, rule in local.inbound : name => rule if length(rule.networks) + length(rule.accounts) > 0 }

  project                 = local.subnet.project
  network                 = terraform_data.network.input
  name                    = "${var.name}-in-${each.key}"
  direction               = "INGRESS"
  source_ranges           = each.value.networks
  source_service_accounts = each.value.accounts
  target_service_accounts = each.value.to

  allow {
    protocol = "tcp"
    ports    = each.value.ports
  }
}

resource "google_compute_firewall" "out" {
  for_each = { for name, rule in local.outbound : name => rule if length(rule.from) > 0 }

  project                 = local.subnet.project
  network                 = terraform_data.network.input
  name                    = "${var.name}-out-${each.key}"
  direction               = "EGRESS"
  destination_ranges      = [each.value.network]
  target_service_accounts = each.value.from

  allow {
    protocol = "tcp"
    ports    = each.value.ports
  }
}

# Google allows all outgoing connections without a rule.
resource "google_compute_firewall" "no_other_way_out" {
  project                 = local.subnet.project
  network                 = terraform_data.network.input
  name                    = "${var.name}-out-else"
  direction               = "EGRESS"
  priority                = 65000
  destination_ranges      = ["0.0.0.0/0"]
  target_service_accounts = concat([local.broker], local.monitor, local.jump_host, local.copier)

  deny {
    protocol = "all"
  }
}

# The address is reserved first, because the brokers' configuration contains it.
resource "google_compute_address" "this" {
  name         = var.name
  region       = local.subnet.region
  subnetwork   = local.fixed.subnet_id
  address_type = "INTERNAL"
  labels       = var.tags
}

resource "google_dns_record_set" "this" {
  # Terraform's error shows the next line with its comment.
  count = length(local.dns_zone_ids) # If this is unknown, set dns.zone = { id = ... } instead of dns.zone_id.

  project      = split("/", local.dns_zone_ids[0])[1]
  managed_zone = basename(local.dns_zone_ids[0])
  name         = "${var.dns.name}."
  type         = "A"
  ttl          = 300
  rrdatas      = [google_compute_address.this.address]
}

# For the load balancer and for rollouts.
resource "google_compute_health_check" "ready" {
  name                = "${var.name}-ready"
  check_interval_sec  = 10
  timeout_sec         = 5
  healthy_threshold   = 2
  unhealthy_threshold = 2

  https_health_check {
    port         = local.ports.operations
    request_path = "/readyz"
  }
}

# The load balancer forwards packets unchanged, because ACLs and limits use the client's address.
resource "google_compute_region_backend_service" "this" {
  name                            = var.name
  region                          = local.subnet.region
  load_balancing_scheme           = "INTERNAL"
  protocol                        = "TCP"
  health_checks                   = [google_compute_health_check.ready.id]
  connection_draining_timeout_sec = 30

  backend {
    group          = google_compute_region_instance_group_manager.this.instance_group
    balancing_mode = "CONNECTION"
  }
}

# For clients, and for Prometheus, which finds all brokers through any of them.
resource "google_compute_forwarding_rule" "this" {
  name                  = var.name
  region                = local.subnet.region
  load_balancing_scheme = "INTERNAL"
  subnetwork            = local.fixed.subnet_id
  ip_address            = google_compute_address.this.address
  ip_protocol           = "TCP"
  ports                 = [local.ports.clients, local.ports.registry, local.ports.operations]
  backend_service       = google_compute_region_backend_service.this.id
  deletion_policy       = var.deletion_protection ? "PREVENT" : "DELETE"
  labels                = var.tags

  # Clients in other regions can connect, as they can to the brokers. The firewall restricts both.
  allow_global_access = true

  lifecycle {
    # Other ports replace the rule, and a second rule cannot share an address that was not reserved for sharing. So a new rule always
    # has the registry's port, which only the firewall opens and closes.
    ignore_changes = [ports]

    postcondition {
      condition     = !var.schema_registry || contains(self.ports, tostring(local.ports.registry))
      error_message = "schema_registry needs a port that this cluster's forwarding rule lacks. Apply deletion_protection = false without schema_registry. Then set both to true, and apply with -replace=module.NAME.google_compute_forwarding_rule.this, where NAME is that of the module's block. The bootstrap address stays, but does not answer while the rule is replaced."
    }
  }
}

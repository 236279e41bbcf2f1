# Load balancers at which clients of other networks reach all brokers. Each serves only the port of its listener.

locals {
  # Each has one entry if its variable is set, otherwise none. The loops stand in for `!= null ? :`, whose result would be
  # sensitive, and so unusable in `for_each`, if any attribute of the variable is sensitive.
  private_balancer = { for link in module.inputs.private_link[*] : "private" => { listener = link, cidrs = var.client_cidrs, subnet_ids = var.subnet_ids } }
  public_balancer  = { for access in module.inputs.public_access[*] : "public" => { listener = access, cidrs = access.cidrs, subnet_ids = access.subnet_ids } }

  one_address = merge(local.private_balancer, local.public_balancer)

  # The service exists only if `allowed` names a principal. `try` covers a `private_link` that is null.
  has_endpoint_service = length(try(module.inputs.private_link.allowed, [])) > 0

  # Ingress rules: each load balancer accepts its networks.
  ingress_per_balancer = [
    for name, balancer in local.one_address : { for cidr in balancer.cidrs : "${name} from ${cidr}" => { balancer = name, cidr = cidr } }
  ]
  one_address_in = merge(local.ingress_per_balancer...)

  # Egress rules: each load balancer reaches its listener on the brokers, and the operations port for health checks.
  egress_per_balancer = [
    for name in keys(local.one_address) : { for port in [name, "operations"] : "${port} of brokers behind ${name}" => { balancer = name, port = port } }
  ]
  one_address_out = merge(local.egress_per_balancer...)

  listeners = {
    for name, balancer in local.one_address : name => merge(balancer.listener, {
      port = local.ports[name]
      # Whole subnets can be trusted, because the security group admits only the load balancer and brokers from them.
      proxy_protocol_from = name == "private" ? data.aws_subnet.private_link[*].cidr_block : null
    })
  }

  # A listener with a zone gets two DNS records, such as "private" and "*.private". The value is the listener's name.
  records_per_listener = [for name, listener in local.listeners : { (name) = name, "*.${name}" = name } if listener.zone != null]
  one_address_records  = merge(local.records_per_listener...)
}

data "aws_subnet" "private_link" {
  count = module.inputs.private_link == null ? 0 : length(var.subnet_ids)

  id = var.subnet_ids[count.index]
}

resource "aws_security_group" "one_address" {
  for_each = toset(local.creates_security_groups ? keys(local.one_address) : [])

  name        = "${var.name}-${each.key}"
  description = "The ${each.key} load balancer of ${var.name}"
  vpc_id      = local.fixed.network_id
  tags        = merge(var.tags, { Name = "${var.name}-${each.key}" })

  # When `security_groups` replaces this group, Terraform moves everything to the new group before it deletes this one.
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_vpc_security_group_ingress_rule" "one_address" {
  for_each = local.one_address_in

  security_group_id = local.security_group_ids[each.value.balancer]
  description       = each.key
  ip_protocol       = "tcp"
  from_port         = local.ports[each.value.balancer]
  to_port           = local.ports[each.value.balancer]
  cidr_ipv4         = each.value.cidr
  tags              = var.tags
}

resource "aws_vpc_security_group_egress_rule" "one_address" {
  for_each = local.one_address_out

  security_group_id            = local.security_group_ids[each.value.balancer]
  description                  = each.key
  ip_protocol                  = "tcp"
  from_port                    = local.ports[each.value.port]
  to_port                      = local.ports[each.value.port]
  referenced_security_group_id = local.security_group_ids.brokers
  tags                         = var.tags
}

resource "aws_lb" "one_address" {
  #checkov:skip=CKV_AWS_150:It has no data, and goes when its variable is removed.
  #checkov:skip=CKV_AWS_91:Logs exist only for TLS listeners. TLS ends at the brokers here, which log refused clients.
  for_each = local.one_address

  name                             = "${var.name}-${each.key}"
  load_balancer_type               = "network"
  internal                         = each.key == "private"
  subnets                          = each.value.subnet_ids
  security_groups                  = [local.security_group_ids[each.key]]
  enable_cross_zone_load_balancing = true
  tags                             = var.tags

  # The addresses of other accounts are not known. The endpoint service decides who may connect.
  enforce_security_group_inbound_rules_on_private_link_traffic = each.key == "private" ? "off" : null
}

resource "aws_lb_target_group" "one_address" {
  for_each = local.one_address

  name     = "${var.name}-${each.key}"
  vpc_id   = local.fixed.network_id
  protocol = "TCP"
  port     = local.ports[each.key]
  # PrivateLink cannot keep the client's address in the packets.
  preserve_client_ip   = each.key == "public"
  proxy_protocol_v2    = each.key == "private"
  deregistration_delay = 30
  tags                 = var.tags

  health_check {
    protocol            = "HTTPS"
    port                = local.ports.operations
    path                = "/readyz"
    interval            = 10
    timeout             = 5
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }

  # Makes Terraform detach a target group from the auto scaling group before deleting it.
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_lb_listener" "one_address" {
  for_each = local.one_address

  load_balancer_arn        = aws_lb.one_address[each.key].arn
  protocol                 = "TCP"
  port                     = local.ports[each.key]
  tcp_idle_timeout_seconds = 900
  tags                     = var.tags

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.one_address[each.key].arn
  }
}

resource "aws_vpc_endpoint_service" "this" {
  #checkov:skip=CKV_AWS_123:Only the listed principals can create endpoints.
  count = local.has_endpoint_service ? 1 : 0

  acceptance_required        = false
  allowed_principals         = module.inputs.private_link.allowed
  network_load_balancer_arns = [aws_lb.one_address["private"].arn]
  tags                       = merge(var.tags, { Name = var.name })
}

# A record's name is its key with the domain in place of the listener's name: "*.private" becomes "*.DOMAIN".
resource "aws_route53_record" "one_address" {
  for_each = local.one_address_records

  zone_id = local.listeners[each.value].zone.id
  name    = replace(each.key, each.value, local.listeners[each.value].domain)
  type    = "A"

  alias {
    name                   = aws_lb.one_address[each.value].dns_name
    zone_id                = aws_lb.one_address[each.value].zone_id
    evaluate_target_health = false
  }
}

# Shows a warning in every plan that changes `private_link.allowed` or deletes the service, because Terraform cannot disconnect the
# endpoints of others.
resource "terraform_data" "connected_endpoints" {
  count = local.has_endpoint_service ? 1 : 0

  input = <<-EOT
    WARNING: Endpoints stay connected when their owner is removed from this list, and block the deletion of the service:
      ${join("\n  ", module.inputs.private_link.allowed)}
    Find and disconnect them:
      aws ec2 describe-vpc-endpoint-connections --region ${local.region} --filters Name=service-id,Values=${aws_vpc_endpoint_service.this[0].id}
      aws ec2 reject-vpc-endpoint-connections --region ${local.region} --service-id ${aws_vpc_endpoint_service.this[0].id} --vpc-endpoint-ids ID
  EOT
}

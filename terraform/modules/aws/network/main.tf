# A network for one cluster, with a public subnet in each zone. Brokers need access to S3 and to the API of EC2 Auto Scaling. A public
# address for each of them is cheaper than a NAT gateway or an interface endpoint in each zone, and their security groups are closed.

data "aws_ec2_instance_type_offerings" "this" {
  location_type = "availability-zone"

  filter {
    name   = "instance-type"
    values = [var.machine_type]
  }

  lifecycle {
    postcondition {
      condition     = length(self.locations) > 0
      error_message = "Machine type ${var.machine_type} is not available in this region. Set machine_type to another one, such as t3.small, or t4g.small for ARM."
    }
  }
}

data "aws_availability_zones" "this" {
  filter {
    name   = "zone-name"
    values = data.aws_ec2_instance_type_offerings.this.locations
  }

  # Leaves out Local Zones.
  filter {
    name   = "opt-in-status"
    values = ["opt-in-not-required"]
  }
}

locals {
  zones = sort(data.aws_availability_zones.this.names)

  network_prefix_length = tonumber(split("/", var.cidr)[1])
}

resource "aws_vpc" "this" {
  #checkov:skip=CKV2_AWS_11:The account decides where flow logs are stored.
  cidr_block           = var.cidr
  enable_dns_hostnames = true
  tags                 = merge(var.tags, { Name = var.name })
}

# The network's default security group is not used. Without rules it allows no traffic.
resource "aws_default_security_group" "this" {
  vpc_id = aws_vpc.this.id
  tags   = var.tags
}

resource "aws_internet_gateway" "this" {
  vpc_id = aws_vpc.this.id
  tags   = merge(var.tags, { Name = var.name })
}

resource "aws_subnet" "this" {
  #checkov:skip=CKV_AWS_130:Public addresses are the cheapest internet access. The security groups allow no incoming connections.
  count = min(var.zone_count, length(local.zones))

  vpc_id                  = aws_vpc.this.id
  availability_zone       = local.zones[count.index]
  cidr_block              = cidrsubnet(var.cidr, 24 - local.network_prefix_length, count.index) # a /24
  map_public_ip_on_launch = true
  tags                    = merge(var.tags, { Name = var.name })

  lifecycle {
    # A new zone in the region changes the order of the zones, which must not replace subnets.
    ignore_changes = [availability_zone]
  }
}

resource "aws_route_table" "this" {
  vpc_id = aws_vpc.this.id
  tags   = merge(var.tags, { Name = var.name })

  route {
    cidr_block = "0.0.0.0/0"
    gateway_id = aws_internet_gateway.this.id
  }

  lifecycle {
    # Keeps the routes that `aws_route` resources add, for example for a peering. Otherwise each apply would remove them.
    ignore_changes = [route]
  }
}

resource "aws_route_table_association" "this" {
  count = length(aws_subnet.this)

  subnet_id      = aws_subnet.this[count.index].id
  route_table_id = aws_route_table.this.id
}

# The VPC: in each zone, a private subnet for machines and a public one for load balancers and a NAT gateway.

locals {
  new_vpcs  = var.existing_network == null ? 1 : 0
  new_zones = local.new_vpcs * length(var.zones)

  network = var.existing_network != null ? var.existing_network : {
    vpc_id             = aws_vpc.this[0].id
    private_subnet_ids = aws_subnet.private[*].id
    public_subnet_ids  = aws_subnet.public[*].id
  }
  private_subnet_ids = zipmap(var.zones, local.network.private_subnet_ids)
}

data "aws_subnet" "existing" {
  count = length(var.zones) - local.new_zones
  id    = var.existing_network.private_subnet_ids[count.index]

  lifecycle {
    postcondition {
      condition     = self.availability_zone == var.zones[count.index]
      error_message = "${self.id} is in ${self.availability_zone}. List the subnets in the order of zones."
    }
  }
}

resource "aws_vpc" "this" {
  count                = local.new_vpcs
  cidr_block           = var.vpc_cidr
  enable_dns_hostnames = true
  tags                 = merge(local.tags, { Name = local.id })
}

resource "aws_internet_gateway" "this" {
  count  = local.new_vpcs
  vpc_id = aws_vpc.this[0].id
  tags   = local.tags
}

resource "aws_subnet" "public" {
  count             = local.new_zones
  vpc_id            = aws_vpc.this[0].id
  availability_zone = var.zones[count.index]
  cidr_block        = cidrsubnet(var.vpc_cidr, 6, count.index)
  tags              = merge(local.tags, { Name = "${local.id}-public", "kubernetes.io/role/elb" = "1" })
}

resource "aws_route_table" "public" {
  count  = local.new_vpcs
  vpc_id = aws_vpc.this[0].id
  tags   = local.tags
}

resource "aws_route" "internet" {
  count                  = local.new_vpcs
  route_table_id         = aws_route_table.public[0].id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.this[0].id
}

resource "aws_route_table_association" "public" {
  count          = local.new_zones
  subnet_id      = aws_subnet.public[count.index].id
  route_table_id = aws_route.internet[0].route_table_id
}

resource "aws_eip" "nat" {
  count  = local.new_zones
  domain = "vpc"
  tags   = local.tags
}

# With a single gateway, the loss of its zone would cut the other two off from AWS's API.
resource "aws_nat_gateway" "this" {
  count         = local.new_zones
  allocation_id = aws_eip.nat[count.index].id
  subnet_id     = aws_route_table_association.public[count.index].subnet_id
  tags          = local.tags
}

resource "aws_subnet" "private" {
  count             = local.new_zones
  vpc_id            = aws_vpc.this[0].id
  availability_zone = var.zones[count.index]
  cidr_block        = cidrsubnet(var.vpc_cidr, 3, count.index + 1)
  tags              = merge(local.tags, { Name = "${local.id}-private", "kubernetes.io/role/internal-elb" = "1" })
}

resource "aws_route_table" "private" {
  count  = local.new_zones
  vpc_id = aws_vpc.this[0].id
  tags   = local.tags
}

resource "aws_route" "nat" {
  count                  = local.new_zones
  route_table_id         = aws_route_table.private[count.index].id
  destination_cidr_block = "0.0.0.0/0"
  nat_gateway_id         = aws_nat_gateway.this[count.index].id
}

resource "aws_route_table_association" "private" {
  count          = local.new_zones
  subnet_id      = aws_subnet.private[count.index].id
  route_table_id = aws_route.nat[count.index].route_table_id
}

# Keeps snapshots and ECR's layers off the NAT gateways, which charge by the byte.
resource "aws_vpc_endpoint" "s3" {
  count           = local.new_vpcs
  vpc_id          = aws_vpc.this[0].id
  service_name    = "com.amazonaws.${local.region}.s3"
  route_table_ids = aws_route_table.private[*].id
  tags            = local.tags
}

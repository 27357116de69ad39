# Security groups, for the ports that docs/cluster/network.md lists.

locals {
  security_groups = {
    server   = "Servers"
    node     = "Nodes"
    api      = "Load balancer of the API"
    ingress  = "Load balancer of Ingresses"
    services = "Shared by the load balancers of Services"
  }

  group_rules = {
    store          = { from = "server", to = "server", protocol = "tcp", ports = [2380, 2380] }
    api-servers    = { from = "server", to = "server", protocol = "tcp", ports = [6443, 6443] }
    api-nodes      = { from = "node", to = "server", protocol = "tcp", ports = [6443, 6443] }
    api-clients    = { from = "api", to = "server", protocol = "tcp", ports = [6443, 6443] }
    kubelet        = { from = "server", to = "node", protocol = "tcp", ports = [10250, 10250] }
    nodes          = { from = "node", to = "node", protocol = "-1", ports = [null, null] }
    http           = { from = "ingress", to = "node", protocol = "tcp", ports = [80, 80] }
    https          = { from = "ingress", to = "node", protocol = "tcp", ports = [443, 443] }
    health-checks  = { from = "services", to = "node", protocol = "tcp", ports = [10250, 10250] }
    tcp-node-ports = { from = "services", to = "node", protocol = "tcp", ports = [30000, 32767] }
    udp-node-ports = { from = "services", to = "node", protocol = "udp", ports = [30000, 32767] }
  }

  cidr_rules = flatten([
    [for port in local.listeners : [for cidr in port.cidrs : { from = cidr, to = port.balancer, port = port.port }]],
    [for role in ["server", "node"] : [for cidr in var.ssh.cidrs : { from = cidr, to = role, port = 22 }]],
  ])
}

resource "aws_security_group" "this" {
  for_each    = local.security_groups
  name        = "${local.id}-${each.key}"
  description = each.value
  vpc_id      = local.network.vpc_id
  tags        = local.tags
}

# The provider removes the default rule that AWS adds to a new group.
resource "aws_vpc_security_group_egress_rule" "all" {
  for_each          = local.security_groups
  security_group_id = aws_security_group.this[each.key].id
  ip_protocol       = "-1"
  cidr_ipv4         = "0.0.0.0/0"
}

resource "aws_vpc_security_group_ingress_rule" "group" {
  for_each                     = local.group_rules
  security_group_id            = aws_security_group.this[each.value.to].id
  referenced_security_group_id = aws_security_group.this[each.value.from].id
  ip_protocol                  = each.value.protocol
  from_port                    = each.value.ports[0]
  to_port                      = each.value.ports[1]
}

# ICMP's "fragmentation needed" comes from any router on the way. Without it, large responses can hang behind a tunnel.
resource "aws_vpc_security_group_ingress_rule" "path_mtu" {
  for_each          = local.security_groups
  security_group_id = aws_security_group.this[each.key].id
  cidr_ipv4         = "0.0.0.0/0"
  ip_protocol       = "icmp"
  from_port         = 3
  to_port           = 4
}

resource "aws_vpc_security_group_ingress_rule" "cidr" {
  for_each          = { for rule in local.cidr_rules : "${rule.from} to ${rule.to}:${rule.port}" => rule }
  security_group_id = aws_security_group.this[each.value.to].id
  cidr_ipv4         = each.value.from
  ip_protocol       = "tcp"
  from_port         = each.value.port
  to_port           = each.value.port
}

variable "zone" {
  description = "Availability zone of all machines."
  type        = string
}

variable "ssh" {
  description = "An EC2 key pair for the user admin, and the IPv4 ranges that may connect to the testbed."
  type        = object({ key_name = string, cidrs = set(string) })
  validation {
    condition     = length(var.ssh.cidrs) > 0 && alltrue([for cidr in var.ssh.cidrs : can(cidrnetmask(cidr))])
    error_message = "Give at least one IPv4 range, such as 203.0.113.7/32."
  }
}

variable "disposable" {
  description = "Allows trials to kill processes on the hosts, cut their links, step their clocks and reboot them."
  type        = bool
  default     = false
  nullable    = false
}

variable "nodes" {
  description = "Number of nodes, in addition to three servers and the testbed."
  type        = number
  default     = 3
  validation {
    condition     = contains(range(3, 101), var.nodes)
    error_message = "Use 3 to 100 nodes."
  }
}

variable "instance_type" {
  description = "Instance type of all machines, for amd64."
  type        = string
  default     = "m6i.large"
}

variable "tags" {
  description = "Additional tags for the module's resources."
  type        = map(string)
  default     = {}
}

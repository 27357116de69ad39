variable "name" {
  description = "Name of the cluster. Its ID, which names and tags its resources, adds a random suffix. Cannot change."
  type        = string
  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,14}$", var.name)) && !can(regex("^(internal|sg)(-|$)", var.name))
    error_message = "Use a lowercase letter and up to 14 more letters, digits or hyphens. AWS reserves the prefixes internal and sg."
  }
}

variable "zones" {
  description = "Three availability zones, for the servers s1, s2 and s3. Cannot change."
  type        = list(string)
  validation {
    condition     = length(var.zones) == 3 && length(distinct(var.zones)) == 3
    error_message = "Name three different zones of the provider's region."
  }
}

variable "archive" {
  description = "Path of the release archive. A file with other content upgrades the cluster."
  type        = string
  validation {
    condition     = fileexists(var.archive)
    error_message = "The archive does not exist. Build one with `cargo run -p xtask -- dist`."
  }
}

variable "api_cidrs" {
  description = "IPv4 ranges that may reach the API's load balancer."
  type        = set(string)
  validation {
    condition     = alltrue([for cidr in var.api_cidrs : can(cidrnetmask(cidr))])
    error_message = "Give IPv4 ranges, such as 203.0.113.7/32."
  }
}

variable "node_groups" {
  description = "Groups of nodes by name. Each becomes one Auto Scaling group in each of its zones."
  type = map(object({
    instance_type = string
    min_per_zone  = optional(number, 0)
    max_per_zone  = number
    zones         = optional(list(string)) # all three by default
    spot          = optional(bool, false)
    disk_gib      = optional(number, 50)
    labels        = optional(map(string), {})
    taints        = optional(map(string), {}) # KEY = "VALUE:EFFECT"
  }))
  validation {
    condition     = alltrue([for name in keys(var.node_groups) : can(regex("^[a-z]([a-z0-9-]{0,30}[a-z0-9])?$", name))])
    error_message = "A group's name must be a DNS label of up to 32 characters that begins with a letter."
  }
  validation {
    condition     = alltrue([for group in var.node_groups : 0 <= group.min_per_zone && group.min_per_zone <= group.max_per_zone])
    error_message = "Set min_per_zone between 0 and max_per_zone."
  }
  validation {
    condition = alltrue(flatten([for group in var.node_groups : [
      for taint in group.taints : can(regex("^[\\w.-]*:(NoSchedule|PreferNoSchedule|NoExecute)$", taint))
    ]]))
    error_message = "Write a taint as KEY = \"VALUE:EFFECT\", with the effect NoSchedule, PreferNoSchedule or NoExecute."
  }
}

variable "server_instance_type" {
  description = "Instance type of the servers. All types must be built on Nitro, which attaches volumes as NVMe disks."
  type        = string
  default     = "m6i.large"
}

variable "server_volume_gib" {
  description = "Size of each server's data volume. The file system grows at the server's next boot."
  type        = number
  default     = 50
}

variable "architecture" {
  description = "Architecture of the archive and of all instance types."
  type        = string
  default     = "amd64"
  validation {
    condition     = contains(["amd64", "arm64"], var.architecture)
    error_message = "Use amd64 or arm64."
  }
}

variable "image_id" {
  description = "AMI based on Debian 12. By default, Debian's latest at the time when the archive last changed."
  type        = string
  default     = null
}

variable "vpc_cidr" {
  description = "Range of the new VPC, /20 or larger. Cannot change."
  type        = string
  default     = "10.0.0.0/16"
}

variable "existing_network" {
  description = "A VPC to use instead of a new one, with subnets in the order of zones. The private ones need a route to the internet."
  type        = object({ vpc_id = string, private_subnet_ids = list(string), public_subnet_ids = list(string) })
  default     = null
}

variable "pod_cidr" {
  description = "Range of the pods' addresses, outside the VPC. Cannot change."
  type        = string
  default     = "10.244.0.0/16"
}

variable "service_cidr" {
  description = "Range of the cluster IPs, outside the VPC. Cannot change."
  type        = string
  default     = "10.96.0.0/16"
}

variable "internal_api" {
  description = "Gives the API's load balancer private addresses only."
  type        = bool
  default     = false
}

variable "ingress_cidrs" {
  description = "IPv4 ranges that may reach the load balancer of Ingresses."
  type        = set(string)
  default     = ["0.0.0.0/0"]
}

variable "ssh" {
  description = "An EC2 key pair for the user admin, and the private ranges that may connect. By default nobody can log in."
  type        = object({ key_name = optional(string), cidrs = optional(set(string), []) })
  default     = {}
}

variable "pod_roles" {
  description = "Lets pods assume IAM roles. This creates a public bucket with the public keys of service account tokens."
  type        = bool
  default     = false
}

variable "server_settings" {
  description = "Further keys of server.toml, such as { snapshot-interval = \"1h\" }. They become user data: give no secrets."
  type        = any
  default     = {}
}

variable "node_settings" {
  description = "Further keys of node.toml. They become user data: give no secrets."
  type        = any
  default     = {}
}

variable "files" {
  description = "Contents by path of further files on all machines, such as an audit policy. They become user data: give no secrets."
  type        = map(string)
  default     = {}
}

variable "endpoints" {
  description = "URLs that machines use instead of AWS's services and of the metadata service, for tests."
  type        = object({ services = optional(string), metadata = optional(string) })
  default     = {}
}

variable "tags" {
  description = "Further tags of the module's resources."
  type        = map(string)
  default     = {}
}

output "testbed" {
  description = "SSH destination of the machine that runs seatrial. Only it reaches the hosts."
  value       = "admin@${aws_instance.this["testbed"].public_ip}"
}

output "hosts_file" {
  description = "Contents of the file for `seatrial real --hosts`."
  value = join("\n", [for host in local.hosts : <<-TOML
    [[host]]
    name = "${host.name}"
    address = "${aws_instance.this[host.name].private_ip}"
    ssh = "admin@${aws_instance.this[host.name].private_ip}"
    roles = ["${host.role}"]
    disposable = ${var.disposable}
  TOML
  ])
}

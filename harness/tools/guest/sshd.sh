#!/usr/bin/env bash
# Makes the machine a host for trials, at every boot: its address, a user with sudo, and sshd.
set -euo pipefail
# Without systemd-networkd, the boot does not wait until udev has loaded the driver.
modprobe virtio_net
ip address add "$(sed 's/.*guest\.address=\([^ ]*\).*/\1/' /proc/cmdline)/24" dev eth0
ip link set eth0 up
if ! id tester &>/dev/null; then
  useradd --create-home --password '*' tester
  echo 'tester ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/tester
  echo '127.0.0.1 localhost guest' >/etc/hosts
  sync
fi
mkdir -p /run/sshd
install -m 644 key.pub /run/keys
install -m 600 key /run/host-key
/usr/sbin/sshd -f /dev/null -h /run/host-key -o AuthorizedKeysFile=/run/keys
echo ready
exec sleep infinity

#!/bin/sh
# Makes this machine a server or a node of a Seaworthy cluster. cloud-init runs this once, at the machine's first boot, and
# its output is in /var/log/cloud-init-output.log. After a success, running it again changes nothing.
set -eu

etc=/etc/seaworthy
given=$etc/first-boot # what cloud-init has written, with this script

say() { echo "seaworthy: $*"; }
fail() {
  say "$*" >&2
  exit 1
}

# Package sources and networks may not be ready at the first boot.
retry() {
  for pause in 1 2 5 10 20 30 0; do
    "$@" && return
    sleep $pause
  done
  return 1
}

# Names what this machine lacks.
lacking() {
  for program in $needs; do
    command -v "$program" >/dev/null || echo "$program"
  done
  [ -z "$is_node" ] && return
  for folder in /usr/lib/cni /opt/cni/bin /usr/libexec/cni /usr/local/libexec/cni; do
    [ ! -e $folder/ptp ] || return 0
  done
  echo "the CNI plugins"
}

install_packages() {
  [ -n "$(lacking)" ] || return 0
  packages=
  if command -v apt-get >/dev/null; then
    [ -z "$is_node" ] || packages="containerd runc containernetworking-plugins iptables nftables iproute2"
    export DEBIAN_FRONTEND=noninteractive
    retry apt-get -qq update || true # the sources that work may suffice
    # shellcheck disable=SC2086 # several words
    retry apt-get -qq -o DPkg::Lock::Timeout=300 install --no-install-recommends $packages curl ca-certificates || true
  elif command -v dnf >/dev/null; then
    [ -z "$is_node" ] || packages="containerd runc cni-plugins iptables-nft nftables iproute"
    command -v curl >/dev/null || packages="$packages curl"
    # shellcheck disable=SC2086 # several words
    retry dnf -qy install $packages || true
  fi
  lacks=$(lacking | paste -sd , - | sed 's/,/, /g')
  [ -z "$lacks" ] || fail "this machine lacks $lacks, and its package manager did not install them; install them, then run: sh $0"
}

install_archive() {
  if [ -z "$archive" ]; then
    command -v seaworthy >/dev/null || fail "the program seaworthy is not installed, and no --archive was given for it"
    return
  fi
  case $archive in
  /*) file=$archive ;;
  *)
    file=$given/archive.tar.gz
    retry curl -fsSL --globoff -o "$file" "$archive" || fail "cannot download $archive"
    ;;
  esac
  [ -r "$file" ] || fail "there is no archive at $file"
  found=$(sha256sum <"$file" | cut -d ' ' -f 1)
  [ -z "$sha256" ] || [ "$found" = "$sha256" ] || fail "the checksum of $archive is $found instead of $sha256"
  tar -C /usr --strip-components=1 --no-same-owner -xzf "$file" || fail "cannot unpack $archive"
  [ "$file" = "$archive" ] || rm "$file"
  systemctl daemon-reload
  seaworthy --version || fail "the program in $archive does not run on this machine ($(uname -m))"
}

# Writes standard input to a file in /etc/seaworthy with this mode, unless the file exists.
settle() {
  cat >"$given/new"
  chmod "$2" "$given/new"
  if [ -e "$etc/$1" ]; then rm "$given/new"; else mv "$given/new" "$etc/$1"; fi
}

# Prints the labels of all machines, and then those of this one, as a setting.
labels() {
  echo "node-label = ["
  cat $given/node-labels $etc/node-labels 2>/dev/null | while read -r label || [ -n "$label" ]; do
    case $label in
    '' | '#'*) ;;
    *[!A-Za-z0-9._/=-]*) say "ignoring the label $label, which has characters that no label can have" >&2 ;;
    *) echo "  \"$label\"," ;;
    esac
  done
  echo "]"
}

[ ! -e $given/done ] || exit 0
[ -d /run/systemd/system ] || fail "this machine does not run systemd, which has to start Seaworthy"
. $given/settings

server=
for entry in $servers; do
  # With the spaces and the slash, 10.0.0.1 is not found in 10.0.0.11.
  if ip -o address show | grep -qF " ${entry#*=}/"; then server=${entry%%=*}; fi
done
is_node=yes
[ -z "$server" ] || is_node=$servers_are_nodes
needs="ip tar${is_node:+ containerd runc iptables nft}"
case $archive in *://*) needs="$needs curl" ;; esac
install_packages
install_archive

if [ -n "$server" ]; then
  { echo "name = \"$server\"" && cat $given/server.toml; } | settle server.toml 644
  settle server.env 600 <$given/server.env
  systemctl enable --now seaworthy-server || fail "the server does not start; see: journalctl -u seaworthy-server"
  say "this machine is the server $server"
fi
if [ -n "$is_node" ]; then
  node=$(uname -n | tr 'A-Z_' 'a-z-')
  case $node in
  localhost*) node=${server:-node-$(cut -c 1-12 /etc/machine-id)} ;; # which would be the name of every node
  esac
  { echo "node = \"$node\"" && cat $given/node.toml && labels; } | settle node.toml 644
  settle node.env 600 <$given/node.env
  systemctl enable --now seaworthy-node || fail "the agent does not start; see: journalctl -u seaworthy-node"
  say "this machine is the node $node"
fi
touch $given/done

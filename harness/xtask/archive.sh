#!/usr/bin/env bash
# Tests both binaries of a release archive outside the checkout: ./archive.sh ARCHIVE
#
# `seaworthy` runs on a Debian release whose C library differs from this machine's, with the name service of Debian's cloud
# images. Needs root, Debian's package sources, debootstrap, dnsmasq and kubectl.
set -euo pipefail
archive=$(realpath "${1:?usage: ./archive.sh ARCHIVE}")
checkout=$(realpath "$(dirname "$0")/../..")
suite=trixie
! grep -qx "VERSION_CODENAME=$suite" /etc/os-release || suite=bookworm
system=$checkout/target/guest/$suite

if [ "${2:-}" != isolated ]; then
    if [ ! -e "$system/complete" ]; then
        # shellcheck disable=SC2016 # apt-get replaces it
        mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | head -n 1)
        [ -n "$mirror" ] || { echo "apt has no source of Debian's packages" >&2; exit 1; }
        rm -rf "$system" && mkdir -p "$system"
        debootstrap --variant=minbase --include=libnss-myhostname $suite "$system" "$mirror" >"$system.log" 2>&1 ||
            { tail "$system.log" >&2; exit 1; }
        sed -i 's/^hosts:.*/hosts: files myhostname dns/' "$system/etc/nsswitch.conf"
        echo 'nameserver 127.0.0.53' >"$system/etc/resolv.conf"
        touch "$system/complete"
    fi
    # All processes and mounts end with this one, and nothing reaches another machine.
    exec unshare --net --mount-proc --pid --kill-child "$0" "$archive" isolated
fi

ip link set lo up
work=$(mktemp -d)
trap 'cd / && umount --recursive --lazy "$work" && rmdir "$work"' EXIT
mount -t tmpfs archive "$work"
cd "$work"
mkdir root
mount --bind "$system" root
mount -t tmpfs opt root/opt
mount -t proc proc root/proc
tar -C root/opt --strip-components=1 -xzf "$archive"
cp "$(command -v kubectl)" kubectl
mount -t tmpfs hidden "$checkout"

here=$(getconf GNU_LIBC_VERSION) there=$(chroot root getconf GNU_LIBC_VERSION)
[ "$here" != "$there" ] || { echo "Debian $suite has the same C library as this machine, $here" >&2; exit 1; }

# Repeats a command until it succeeds.
await() {
    for _ in {1..120}; do
        "$@" >/dev/null 2>&1 && return
        sleep 0.5
    done
    tail -n 20 ./*.log >&2
    echo "timed out: $*" >&2
    exit 1
}

name=api.archive.test
dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --bind-interfaces --listen-address=127.0.0.53 \
    --local=/test/ --host-record=$name,127.0.0.1
chroot root /opt/bin/seaworthy server --name s1 --data-dir /opt/s1 --address 127.0.0.1 --tls-name $name >server.log 2>&1 &
await test -s root/opt/s1/agent-token
{
    chroot root /opt/bin/seaworthy agent --node n1 --data-dir /opt/n1 --server $name:6443 --token-file /opt/s1/agent-token ||
        echo "the agent exited with status $?"
} >agent.log 2>&1 &
await ./kubectl --kubeconfig root/opt/s1/kubeconfig --cache-dir cache wait --for=condition=Ready node/n1 --timeout=1s
echo "seaworthy resolved $name on $there"

root/opt/bin/seatrial run --scenario squall --seed 1 --out trials
root/opt/bin/seatrial real --kills 2 --program root/opt/bin/seaworthy --out trials
echo passed

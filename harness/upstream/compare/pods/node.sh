#!/usr/bin/env bash
# Runs a cluster of one node, and a command beside it: node.sh kubernetes|SEAWORTHY SCRATCH LOGS COMMAND...
# It is the first process of new namespaces, so everything ends with the command.
set -euo pipefail
[ $$ = 1 ] || { echo "node.sh needs namespaces of its own: run 'cargo compare pods'" >&2; exit 2; }
program=$1 scratch=$2 logs=$3
here=$(dirname "$(realpath "$0")")
cd "$scratch"

mkdir etc etc-work lib log libexec
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$scratch/etc,workdir=$scratch/etc-work" /etc
mount -t tmpfs tmpfs /run
mount --bind lib /var/lib
mount --bind log /var/log
mount --bind libexec /usr/libexec
mount --make-rshared /

hostname node
rm -f /etc/hosts /etc/resolv.conf
printf '127.0.0.1 localhost\n192.0.2.1 node\n' >/etc/hosts
printf 'nameserver 192.0.2.1\nsearch node.test\noptions attempts:1\n' >/etc/resolv.conf
ip link set lo up
ip link add eth0 type veth peer name nowhere
ip address add 192.0.2.1/24 dev eth0
ip link set eth0 up
ip link set nowhere up
ip route add default via 192.0.2.254

await() { # TEST...
    until test "$@"; do
        kill -0 $! 2>/dev/null && [ $SECONDS -lt 300 ] || { echo "the cluster did not start: see $logs" >&2; exit 2; }
        sleep 0.5
    done
}

start_kubernetes() {
    # The kubelet would change these settings for the whole machine. protectKernelDefaults makes it fail if it wants others.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        echo "${setting#*=}" >"${setting##*/}"
        mount --bind "${setting##*/}" "/proc/sys/${setting%=*}"
    done
    cat >10-pods.conflist <<CONFIG
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
CONFIG
    cat >containerd.toml <<CONFIG
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "images.test/pause:1"
restrict_oom_score_adj = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$scratch" }
CONFIG
    cat >kubelet.yaml <<CONFIG
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $scratch/cluster/ca.crt}}
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
evictionHard: {memory.available: 0%}
failCgroupV1: false
failSwapOn: false
imageGCHighThresholdPercent: 100
protectKernelDefaults: true
syncFrequency: 10s
CONFIG
    COMPONENTS=controller-manager "$here/../kubernetes.sh" cluster >"$logs/control-plane.log" 2>&1 &
    containerd --config containerd.toml >"$logs/containerd.log" 2>&1 &
    await -S /run/containerd/containerd.sock
    ctr --namespace k8s.io images import images.tar >/dev/null
    await -f cluster/ready
    kubelet --config kubelet.yaml --kubeconfig cluster/kubeconfig --node-ip 192.0.2.1 \
        --cgroups-per-qos=false --enforce-node-allocatable= --oom-score-adj=0 >"$logs/kubelet.log" 2>&1 &
}

start_seaworthy() {
    "$program" up --runtime containerd --data-dir cluster --image-archive images.tar \
        --node-setting=evictionHard.{memory.available,nodefs.available,nodefs.inodesFree,imagefs.available}=0% >"$logs/seaworthy.log" 2>&1 &
    await -f cluster/kubeconfig
}

if [ "$program" = kubernetes ]; then start_kubernetes; else start_seaworthy; fi
KUBECONFIG=$scratch/cluster/kubeconfig "${@:4}"

#!/usr/bin/env bash
# Runs on each of the three machines that `cargo run -p xtask -- first-boot` boots, in a folder with the release's archive,
# kubectl and busybox.tar, beside cloud-init, which makes them a cluster. The first machine tests the cluster; its last line
# says `passed` or `failed`.
set -euo pipefail
export KUBECONFIG=/var/lib/seaworthy-server/kubeconfig PATH=$PWD:$PATH

end() {
  [ "$1" = 0 ] || {
    grep seaworthy /var/log/cloud-init-output.log || true
    kubectl get nodes,pods,services -o wide || true
    kubectl get events | tail -n 20 || true
    journalctl -u 'seaworthy-*' -n 80 --no-pager --output=cat
  } 2>&1
  [ "$1" = 0 ] && echo passed || echo failed
  sleep infinity
}

# Again until it succeeds. Where processors are busy or emulated, things take long.
again() {
  local limit=$((SECONDS + 1200))
  until "$@" >/tmp/said 2>&1; do
    [ $SECONDS -lt $limit ] || { echo "not in time: $*"; cat /tmp/said; return 1; }
    sleep 10 # kubectl takes seconds of the one processor
  done
}

busybox httpd -p 127.0.0.1:8000 -h "$PWD"
echo "the machine runs"
again test -e /run/cloud-init/result.json
grep '^seaworthy: ' /var/log/cloud-init-output.log || tail /var/log/cloud-init-output.log
# Says why a node does not become ready.
journalctl --follow --output=cat -u seaworthy-node | cut -c 1-250 &
[ "$(hostname)" = machine-1 ] || sleep infinity
trap 'end $?' EXIT

ready() { [ "$(kubectl get nodes --no-headers | grep -c ' Ready ')" = 3 ]; }
again ready
kubectl get nodes -L disk,topology.kubernetes.io/zone

# A pod on each node, and a Service for each pod.
for number in 1 2 3; do
  cat <<YAML
---
{apiVersion: v1, kind: Service, metadata: {name: web-$number}, spec: {selector: {web: "$number"}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: web-$number, labels: {web: "$number"}}
spec:
  nodeName: machine-$number
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    image: busybox:1
    command: [sh, -c, "echo web-$number >/tmp/index.html; exec httpd -f -h /tmp"]
    readinessProbe: {tcpSocket: {port: 80}}
YAML
done | kubectl apply -f -
again kubectl wait --for=condition=Ready pod --all --timeout=300s
echo "a pod runs on each node"
for number in 1 2 3; do
  again kubectl exec web-$number -- sh -c 'for to in 1 2 3; do timeout 5 wget -q -O - http://web-$to || exit; done'
  [ "$(xargs </tmp/said)" = "web-1 web-2 web-3" ]
done
echo "each pod reaches all others by the names of their Services"

state() { md5sum /etc/seaworthy/*.*; systemctl show --property MainPID seaworthy-server seaworthy-node; }
before=$(state)
sh /var/lib/cloud/instance/scripts/runcmd
rm /etc/seaworthy/first-boot/done # as if it had been interrupted
sh /var/lib/cloud/instance/scripts/runcmd
[ "$(state)" = "$before" ] || { echo "before: $before; after: $(state)"; exit 1; }
echo "repeating it changes nothing"

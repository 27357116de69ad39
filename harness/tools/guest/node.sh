#!/usr/bin/env bash
# Runs in the machine that disk.sh makes, in a folder with the release's archive, kubectl and busybox.tar: installs the archive as
# the manual says, starts a server and a node by systemd, and looks whether limits hold, containers outlive the agent, and pods and
# objects outlive a reboot, or with the argument `power-cut` the loss of power. The last line says `passed` or `failed`.
set -euo pipefail
export KUBECONFIG=/var/lib/seaworthy-server/kubeconfig PATH=$PWD:$PATH
rebooted=/root/rebooted
acknowledged=/root/acknowledged

say() { echo "$*"; }

end() {
  [ "$1" = 0 ] || {
    kubectl get nodes,pods -o wide || true
    kubectl get events | tail -n 20 || true
    journalctl -u 'seaworthy-*' -n 60 --no-pager --output=cat
    tail -n 20 /var/lib/seaworthy-node/nodes/*/containerd/containerd.log
  } 2>&1
  [ "$1" = 0 ] && echo passed || echo failed
  sleep 1 # until the last line is out
  poweroff -f >/dev/null 2>&1
}
trap 'end $?' EXIT

# Again until it succeeds. Where processors are busy or emulated, things take long.
again() {
  local limit=$((SECONDS + 300))
  until "$@" >/tmp/said 2>&1; do
    [ $SECONDS -lt $limit ] || { say "not in time: $*"; cat /tmp/said; return 1; }
    sleep 0.5
  done
}

# What must not change while the agent is started anew, and what tells a container from the one before.
web() {
  kubectl get pod web -o jsonpath='{.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}
    {.status.conditions[?(@.type=="Ready")].status} {.status.conditions[?(@.type=="Ready")].lastTransitionTime}' | xargs
}

install() {
  tar -C /usr --strip-components=1 -xzf seaworthy-*.tar.gz
  mkdir -p /etc/seaworthy
  cp /usr/share/doc/seaworthy/examples/{server,node}.toml /etc/seaworthy/
  cp busybox.tar /etc/seaworthy/
  echo 'image-archive = ["/etc/seaworthy/busybox.tar"]' >>/etc/seaworthy/node.toml
  systemctl enable --now seaworthy-server
  again test -s /var/lib/seaworthy-server/agent-token
  (umask 077 && echo "SEAWORTHY_TOKEN=$(cat /var/lib/seaworthy-server/agent-token)" >/etc/seaworthy/node.env)
  systemctl enable --now seaworthy-node
}

# Goes off in the middle of writes, as by a pulled plug. What the server has acknowledged by then is noted.
cut_power() {
  for number in {1..1000}; do
    printf -- '---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: c%s}}\n' "$number"
  done >/tmp/many.yaml
  kubectl create -f /tmp/many.yaml -o name | while read -r name; do
    echo "$name" >>$acknowledged
    sync $acknowledged
    [ "$name" != configmap/c100 ] || echo b >/proc/sysrq-trigger
  done
}

if [ ! -e $rebooted ]; then
  say "the machine runs"
  install
  say "archive installed, units started"
  again kubectl wait --for=condition=Ready node/n1 --timeout=300s
  say "the node is ready"

  kubectl apply -f pods.yaml
  kubectl wait --for=condition=Ready pod/web --timeout=300s
  say "a pod is ready"
  group=/sys/fs/cgroup/kubepods.slice/kubepods-pod$(kubectl get pod web -o jsonpath='{.metadata.uid}' | tr - _).slice
  [ "$(cat "$group/cpu.max")" = "50000 100000" ]
  [ "$(cat "$group/memory.max")" = 67108864 ]
  id=$(kubectl get pod web -o jsonpath='{.status.containerStatuses[0].containerID}')
  [ -d "$group/cri-containerd-${id#containerd://}.scope" ]
  say "the pod's cgroup is a slice of systemd with the pod's limits"
  for scope in "$group"/cri-containerd-*.scope; do
    [ "$(systemctl show --value --property TimeoutStopUSec "${scope##*/}")" = 1s ]
  done
  say "a reboot will not wait longer for containers than the pod's grace"
  kubectl wait --for=jsonpath='{.status.containerStatuses[0].state.terminated.reason}'=OOMKilled pod/hungry --timeout=300s
  say "a container over its memory is killed"
  kubectl delete pod hungry --wait=false

  before=$(web)
  systemctl restart seaworthy-node
  began=$(date +%s)
  renewed() { [ "$(date -d "$(kubectl get lease -n kube-node-lease n1 -o jsonpath='{.spec.renewTime}')" +%s)" -gt "$began" ]; }
  again renewed
  after=$(web)
  [ "$before" = "$after" ] || { say "before: $before; after: $after"; exit 1; }
  say "containers run on while the agent is started anew"

  touch $rebooted
  sync
  trap - EXIT
  if grep -q guest.power-cut /proc/cmdline; then cut_power; else systemctl reboot; fi
  sleep infinity
fi

say "the machine runs again"
again kubectl get pod web
back() { web | grep -q ' 1 True '; }
again back
say "pods come back"

if [ -e $acknowledged ]; then
  kubectl get configmaps -o name | sort >/tmp/there
  lost=$(sort $acknowledged | comm -23 - /tmp/there)
  [ -z "$lost" ] || { say "lost: $lost"; exit 1; }
  say "all $(wc -l <$acknowledged) objects are there that the server had acknowledged"
fi

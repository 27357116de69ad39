#!/usr/bin/env bash
# Tests a volume, a load balancer, a new node and a server replacement in a new cluster on AWS.
# Needs aws, curl, kubectl and seaworthy. After a failure, the namespace seaworthy-smoke stays for inspection.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source-path=SCRIPTDIR
. "$here/common.sh"

[[ $# = 1 && $1 != -* ]] || fail "usage: $0 CLUSTER, where CLUSTER is the module's output id"
hash aws curl kubectl seaworthy
select_cluster "$1"
confirm "This creates resources that cost money, and terminates the server s1."

namespace=seaworthy-smoke
KUBECONFIG=$(mktemp)
export KUBECONFIG
k() { kubectl --namespace $namespace "$@"; }
trap '[ $? = 0 ] || k get pods,pvc,services,events --request-timeout=10s || true; rm "$KUBECONFIG"' EXIT

is_healthy() { seaworthy status --kubeconfig "$KUBECONFIG"; }
is_rolled_out() { k rollout status deployment/web --timeout=10s; }
page() {
  local host
  host=$(k get service web -o 'jsonpath={.status.loadBalancer.ingress[0].hostname}')
  [ -n "$host" ] && curl -fsS --max-time 10 "http://$host/"
}
serves() { [ "$(page)" = "$1" ]; }

"$here/cluster.sh" kubeconfig "$cluster" "$KUBECONFIG"
wait_until "all servers are healthy" is_healthy
wait_until "a snapshot is in the bucket" "$here/cluster.sh" snapshots "$cluster"

k create namespace $namespace || fail "delete the namespace $namespace of the last run first"
k apply -f "$here/example/app.yaml"
wait_until "a pod runs with a volume" is_rolled_out
content=$(k exec deployment/web -- cat /data/index.html)
wait_until "the load balancer serves its page" serves "$content"

nodes=$(k get nodes -o 'jsonpath={range .items[*]}{.metadata.name},{end}')
k patch deployment web --patch "spec: {template: {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
  {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [$nodes]}]}]}}}}}}"
wait_until "the pod runs on a new node" is_rolled_out
wait_until "it serves the same page" serves "$content"

is_healthy
server=$(instances "Name=tag:Name,Values=$cluster-s1")
aws ec2 terminate-instances --instance-ids "$server" >/dev/null
wait_until "s1 is terminated" is_empty instances "Name=instance-id,Values=$server"
wait_until "s1 is back" is_healthy

k delete namespace $namespace --timeout=20m
wait_until "the volume is deleted" is_empty claim_volumes "$namespace/web"
echo passed

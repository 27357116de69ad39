#!/usr/bin/env bash
# Operates a cluster of this module through the AWS CLI alone, so it also works while the cluster is down.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "$0")/common.sh"

usage() {
  cat <<TEXT
Usage: $0 COMMAND CLUSTER [ARGUMENTS]

  kubeconfig CLUSTER [FILE]          Wait for the cluster, and save the administrator's kubeconfig [default: ./kubeconfig]
  snapshots CLUSTER                  List the snapshots, the newest last
  restore CLUSTER SNAPSHOT [SERVER]  Stop all servers, and restore a snapshot on one of them [default: s1]
  clean-up CLUSTER [--delete-data]   Delete the machines and the load balancers of Services, before 'tofu destroy'.
                                     With --delete-data, also delete the volumes of claims and empty the bucket

CLUSTER is the module's output id. Repeat an interrupted command to finish it.
TEXT
  exit "$1"
}

has_object() { aws s3api head-object --bucket "$bucket" --key "$1" >/dev/null; }

kubeconfig() {
  local file=${1:-kubeconfig} text
  wait_until "the servers have published the kubeconfig" has_object kubeconfig
  text=$(aws s3 cp "s3://$bucket/kubeconfig" -)
  [ ! -s "$file" ] || [ "$(cat "$file")" = "$text" ] || fail "$file exists; remove it or name another file"
  (umask 077 && touch "$file" && chmod 600 "$file" && echo "$text" >"$file")
  echo "saved $file"
}

snapshots() { aws s3 ls "s3://$bucket/snapshots/" | sort; }

scale_servers() {
  local name
  for name in s1 s2 s3; do
    aws autoscaling update-auto-scaling-group --auto-scaling-group-name "$cluster-$name" --min-size "$1" --desired-capacity "$1"
  done
}

is_restored() { [ "$(aws s3 cp "s3://$bucket/servers/restored" -)" = "$1" ]; }

restore() {
  local snapshot=$1 server=${2:-s1} number
  [[ $server = s[123] ]] || fail "$server is not a server; choose s1, s2 or s3"
  [[ $snapshot =~ ^[A-Za-z0-9._-]+$ ]] || fail "give the snapshot's name without a folder, as '$0 snapshots $cluster' lists it"
  has_object "snapshots/$snapshot" || fail "cannot find $snapshot; list the snapshots with: $0 snapshots $cluster"
  confirm "This stops all servers, and undoes every change to the cluster's objects since $snapshot."
  # An old majority must not keep serving beside the restored server.
  scale_servers 0
  wait_until "the servers are terminated" is_empty instances Name=tag:seaworthy.dev/role,Values=server
  number=$(date +%s)
  printf '{"number": %s, "snapshot": "%s", "server": "%s"}\n' "$number" "$snapshot" "$server" |
    aws s3 cp - "s3://$bucket/restore.json"
  scale_servers 1
  wait_until "$server has restored the snapshot" is_restored "$number"
  echo "restored; 'seaworthy status' succeeds once the other servers have joined"
}

# Deletes the load balancers or target groups that the cluster has created for Services.
delete_of_services() {
  local kind=$1 arns arn owner
  arns=$(aws elbv2 "describe-${kind}s" --query "$2")
  for arn in $arns; do
    owner=$(aws elbv2 describe-tags --resource-arns "$arn" \
      --query "TagDescriptions[?Tags[?Key == 'seaworthy.dev/service']].Tags[] | [?Key == 'seaworthy.dev/cluster'].Value")
    [ "$owner" != "$cluster" ] || wait_until "$arn is deleted" aws elbv2 "delete-$kind" "--$kind-arn" "$arn"
  done
}

empty_bucket() {
  local batch errors
  while true; do
    batch=$(aws s3api list-object-versions --bucket "$bucket" --no-paginate --max-keys 200 --output json \
      --query '{Objects: [Versions, DeleteMarkers][].{Key: Key, VersionId: VersionId}}')
    [[ $batch = *'"Key"'* ]] || return 0
    errors=$(aws s3api delete-objects --bucket "$bucket" --delete "$batch" --query 'Errors[0].Message')
    [ "$errors" = None ] || fail "cannot empty $bucket: $errors"
  done
}

clean-up() {
  local delete_data=${1:-} ids id
  case $delete_data in '' | --delete-data) ;; *) usage 2 >&2 ;; esac
  confirm "This deletes the cluster's machines and load balancers${delete_data:+, ALL ITS VOLUMES AND ALL ITS SNAPSHOTS}."
  # The machines go first, because a running cluster would create its balancers again.
  ids=$(aws autoscaling describe-auto-scaling-groups \
    --query "AutoScalingGroups[?!Status && Tags[?Key == 'seaworthy.dev/cluster' && Value == '$cluster']].AutoScalingGroupName")
  for id in $ids; do aws autoscaling delete-auto-scaling-group --force-delete --auto-scaling-group-name "$id"; done
  # Covers instances that are protected from scale-in or detached from their group.
  # shellcheck disable=SC2119 # the filters are optional
  ids=$(instances)
  for id in $ids; do aws ec2 terminate-instances --instance-ids "$id" >/dev/null; done
  wait_until "the machines are terminated" is_empty instances

  delete_of_services load-balancer 'LoadBalancers[].LoadBalancerArn'
  delete_of_services target-group 'TargetGroups[].TargetGroupArn'
  ids=$(aws ec2 describe-security-groups --filters "$of_cluster" Name=tag-key,Values=seaworthy.dev/service \
    --query 'SecurityGroups[].GroupId')
  for id in $ids; do wait_until "$id is deleted" aws ec2 delete-security-group --group-id "$id"; done

  ids=$(claim_volumes '*')
  if [ -z "$delete_data" ]; then
    echo "kept the bucket $bucket and these volumes, which still cost money: ${ids:-none}"
    return
  fi
  for id in $ids; do wait_until "$id is deleted" aws ec2 delete-volume --volume-id "$id"; done
  empty_bucket
}

case ${1:-}:$# in
kubeconfig:[23] | snapshots:2 | restore:[34] | clean-up:[23])
  select_cluster "$2"
  "$1" "${@:3}"
  ;;
-h:1 | --help:1) usage 0 ;;
*) usage 2 >&2 ;;
esac

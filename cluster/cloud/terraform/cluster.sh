#!/usr/bin/env bash
# Operates a cluster of this module through the AWS CLI alone, so it also works while the cluster is down.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "$0")/common.sh"

usage() {
  cat <<TEXT
Usage: $0 COMMAND CLUSTER [ARGUMENTS]

  kubeconfig CLUSTER [FILE]             Wait for the cluster, and save the administrator's kubeconfig [default: ./kubeconfig]
  snapshots CLUSTER                     List the snapshots of the cluster's objects, the newest last
  restore CLUSTER SNAPSHOT [SERVER]     Stop all servers, and restore such a snapshot on one of them [default: s1]
  volume-snapshots CLUSTER              List the snapshots of claims' volumes, the newest last
  restore-volume CLUSTER SNAPSHOT ZONE  Create a volume from such a snapshot, and print a PersistentVolume for its claim
  drain CLUSTER GROUP [ZONE]            Have the cluster drain and terminate a group's nodes, before you remove it
  tag CLUSTER                           Give the module's tags to the claims' volumes and snapshots, and Services' balancers
  clean-up CLUSTER [--delete-data]      Delete the machines and the load balancers of Services, before 'tofu destroy'.
                                        With --delete-data, also delete the volumes of claims and all snapshots

CLUSTER is the module's output id. Repeat an interrupted command to finish it. Each restore-volume creates another volume.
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
  [[ $snapshot =~ ^[A-Za-z0-9._-]+$ ]] || fail "give the snapshot's name without a directory, as '$0 snapshots $cluster' lists it"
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

claim_tag="Tags[?Key == 'seaworthy.dev/claim'].Value | [0]"

# Selects from the list of the cluster's snapshots of claims.
claim_snapshots() {
  aws ec2 describe-snapshots --owner-ids self --filters "$of_cluster" Name=tag-key,Values=seaworthy.dev/claim --query "$1"
}

volume-snapshots() { claim_snapshots "Snapshots[].[StartTime, SnapshotId, State, VolumeSize, $claim_tag]" | sort; }

# Prints the module's tags, and those in the arguments as KEY=VALUE, in JSON. The users' text never passes through the shell's parser.
module_tags() {
  local pair further=
  for pair in "$@"; do further+=", {Key: '${pair%%=*}', Value: '${pair#*=}'}"; done
  aws ec2 describe-security-groups --filters "$of_cluster" "Name=group-name,Values=$cluster-services" --output json \
    --query "[SecurityGroups[0].Tags[?!starts_with(Key, 'aws:')]$further][]"
}

# The volume must not get the snapshot's tag seaworthy.dev/uid: the cluster deletes the spare volumes of a claim by it.
restore-volume() {
  local snapshot=$1 zone=$2 claim zones tags key volume size
  claim=$(aws ec2 describe-snapshots --snapshot-ids "$snapshot" --query "Snapshots[0].$claim_tag") ||
    fail "cannot find $snapshot; list the snapshots with: $0 volume-snapshots $cluster"
  [[ $claim =~ ^[a-z0-9-]+/[a-z0-9.-]+$ ]] || fail "$snapshot is not of a claim: it needs the tag seaworthy.dev/claim=NAMESPACE/NAME"
  zones=$(aws ec2 describe-network-interfaces --filters "$of_cluster" --query "join(' ', NetworkInterfaces[].AvailabilityZone)")
  [[ " $zones " = *" $zone "* && $zone != *' '* ]] || fail "$zone is not a zone of the cluster; choose one of: $zones"
  tags=$(module_tags "seaworthy.dev/claim=$claim" "seaworthy.dev/snapshots=$cluster")
  # The servers may be unable to use the snapshot's key. If the cluster has no key, the volume keeps that key anyway.
  key=$(aws ec2 describe-launch-template-versions --launch-template-name "$cluster-s1" --versions "\$Latest" \
    --query "LaunchTemplateVersions[0].LaunchTemplateData.BlockDeviceMappings[0].Ebs.KmsKeyId || ''")
  volume=$(aws ec2 create-volume --snapshot-id "$snapshot" --availability-zone "$zone" --volume-type gp3 --encrypted ${key:+--kms-key-id "$key"} \
    --tag-specifications "[{\"ResourceType\": \"volume\", \"Tags\": $tags}]" --query VolumeId)
  wait_until "$volume is available" aws ec2 wait volume-available --volume-ids "$volume"
  size=$(aws ec2 describe-volumes --volume-ids "$volume" --query 'Volumes[0].Size')
  cat <<YAML
apiVersion: v1
kind: PersistentVolume
metadata:
  name: restored-$volume
  annotations: {pv.kubernetes.io/provisioned-by: ebs.seaworthy.dev}
  finalizers: [ebs.seaworthy.dev/volume]
spec:
  claimRef: {namespace: "${claim%/*}", name: "${claim#*/}"}
  capacity: {storage: ${size}Gi}
  accessModes: [ReadWriteOnce] # as in the claim
  storageClassName: gp3
  persistentVolumeReclaimPolicy: Delete
  csi: {driver: ebs.seaworthy.dev, volumeHandle: $volume, fsType: ext4}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [$zone]}]
YAML
}

has_fewer() {
  local count
  count=$(instances "$2" | wc -w) && [ "$count" -lt "$1" ]
}

# Instances are protected from scale-in, so they stay beyond the maximum until the cluster has drained them.
drain() {
  local group=$1 zone=${2:-} names name members left
  [[ $group =~ ^[a-z0-9-]+$ && $zone =~ ^[a-z0-9-]*$ ]] || fail "give a key of node_groups, and optionally a zone"
  names=$(aws autoscaling describe-auto-scaling-groups --query "AutoScalingGroups[?Tags[?Value == '$group' &&
    Key == 'k8s.io/cluster-autoscaler/node-template/label/seaworthy.dev/node-group'] &&
    Tags[?Key == 'seaworthy.dev/cluster' && Value == '$cluster'] && ends_with(AutoScalingGroupName, '$zone')].AutoScalingGroupName")
  [ -n "$names" ] || fail "$cluster has no node group $group${zone:+ in $zone}; give a key of node_groups"
  confirm "This evicts the pods of the group $group${zone:+ in $zone}, and terminates its machines."
  for name in $names; do
    aws autoscaling update-auto-scaling-group --auto-scaling-group-name "$name" --min-size 0 --max-size 0 --desired-capacity 0
  done
  # The cluster drains one node at a time, in its own order. Each node gets the full timeout.
  members=Name=tag:aws:autoscaling:groupName,Values=${names//[[:space:]]/,}
  while true; do
    left=$(instances "$members" | wc -w)
    [ "$left" -gt 0 ] || break
    wait_until "fewer than $((left)) of the nodes are left" has_fewer $((left)) "$members"
  done
  echo "drained; now remove ${zone:+$zone from the zones of }$group in node_groups, or the next 'tofu apply' gives it its old size"
}

# Prints the load balancers or target groups that the cluster has created for Services.
of_services() {
  local arns arn owner
  # A command substitution does not inherit `set -e`.
  arns=$(aws elbv2 "describe-$1s" --query '[LoadBalancers[].LoadBalancerArn, TargetGroups[].TargetGroupArn][] | [?@]') || return
  for arn in $arns; do
    owner=$(aws elbv2 describe-tags --resource-arns "$arn" \
      --query "TagDescriptions[?Tags[?Key == 'seaworthy.dev/service']].Tags[] | [?Key == 'seaworthy.dev/cluster'].Value") || return
    [ "$owner" != "$cluster" ] || echo "$arn"
  done
}

# Servers may tag a resource only while they create it.
tag() {
  local tags ids id
  tags=$(module_tags "seaworthy.dev/snapshots=$cluster")
  ids=$(claim_volumes '*')
  for id in $ids; do aws ec2 create-tags --resources "$id" --tags "$tags"; done
  tags=$(module_tags)
  ids=$(claim_snapshots 'Snapshots[].SnapshotId')
  for id in $ids; do aws ec2 create-tags --resources "$id" --tags "$tags"; done
  ids=$(of_services load-balancer && of_services target-group)
  for id in $ids; do aws elbv2 add-tags --resource-arns "$id" --tags "$tags"; done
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
  local delete_data=${1:-} kind ids id
  case $delete_data in '' | --delete-data) ;; *) usage 2 >&2 ;; esac
  confirm "This deletes the cluster's machines and load balancers${delete_data:+, ALL ITS VOLUMES AND ALL ITS SNAPSHOTS}."
  # Delete the machines first, because a running cluster would recreate its load balancers.
  ids=$(aws autoscaling describe-auto-scaling-groups \
    --query "AutoScalingGroups[?!Status && Tags[?Key == 'seaworthy.dev/cluster' && Value == '$cluster']].AutoScalingGroupName")
  for id in $ids; do aws autoscaling delete-auto-scaling-group --force-delete --auto-scaling-group-name "$id"; done
  # Covers instances that are protected from scale-in or detached from their group.
  # shellcheck disable=SC2119 # the filters are optional
  ids=$(instances)
  for id in $ids; do aws ec2 terminate-instances --instance-ids "$id" >/dev/null; done
  wait_until "the machines are terminated" is_empty instances

  for kind in load-balancer target-group; do
    ids=$(of_services $kind)
    for id in $ids; do wait_until "$id is deleted" aws elbv2 "delete-$kind" "--$kind-arn" "$id"; done
  done
  ids=$(aws ec2 describe-security-groups --filters "$of_cluster" Name=tag-key,Values=seaworthy.dev/service \
    --query 'SecurityGroups[].GroupId')
  for id in $ids; do wait_until "$id is deleted" aws ec2 delete-security-group --group-id "$id"; done

  ids=$(claim_volumes '*')
  if [ -z "$delete_data" ]; then
    echo "kept the bucket $bucket, all snapshots and these volumes, which still cost money: ${ids:-none}"
    return
  fi
  for id in $ids; do wait_until "$id is deleted" aws ec2 delete-volume --volume-id "$id"; done
  ids=$(claim_snapshots 'Snapshots[].SnapshotId')
  for id in $ids; do wait_until "$id is deleted" aws ec2 delete-snapshot --snapshot-id "$id"; done
  empty_bucket
}

case ${1:-}:$# in
kubeconfig:[23] | snapshots:2 | restore:[34] | volume-snapshots:2 | restore-volume:4 | drain:[34] | tag:2 | clean-up:[23])
  select_cluster "$2"
  "$1" "${@:3}"
  ;;
-h:1 | --help:1) usage 0 ;;
*) usage 2 >&2 ;;
esac

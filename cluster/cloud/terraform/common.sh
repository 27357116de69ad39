# shellcheck shell=bash
# Functions that cluster.sh and smoke.sh share.

export AWS_DEFAULT_OUTPUT=text AWS_PAGER=

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

# Takes the region from the bucket: in any other region, a running cluster would seem to have no machines.
select_cluster() {
  cluster=$1 bucket=seaworthy-$1
  AWS_REGION=$(aws s3api get-bucket-location --bucket "$bucket" --query "LocationConstraint || 'us-east-1'") ||
    fail "cannot read the bucket of $cluster; check your credentials, and give the module's output id"
  export AWS_REGION AWS_DEFAULT_REGION=$AWS_REGION
  of_cluster=Name=tag:seaworthy.dev/cluster,Values=$cluster
}

# Retries a command until it succeeds, for up to 20 minutes. The first argument describes the awaited condition.
wait_until() {
  local goal=$1 deadline=$((SECONDS + 1200)) output
  shift
  echo "waiting until $goal" >&2
  until output=$("$@" 2>&1); do
    [ $SECONDS -lt $deadline ] || fail "gave up waiting until $goal; see Troubleshooting in docs/guides/aws.md. $output"
    sleep 5
  done
}

# Succeeds if a command succeeds without output.
is_empty() {
  local output
  output=$("$@") && echo "$output" && [ -z "$output" ]
}

# Prints the cluster's instances that are not terminated and match the given filters.
instances() {
  aws ec2 describe-instances --filters "$of_cluster" "$@" \
    --query "Reservations[].Instances[?State.Name != 'terminated'][].InstanceId"
}

# Prints the volumes that the cluster has created for the claims that match NAMESPACE/NAME.
claim_volumes() {
  aws ec2 describe-volumes --filters "$of_cluster" "Name=tag:seaworthy.dev/claim,Values=$1" \
    --query "Volumes[?!starts_with(State, 'delet')].VolumeId"
}

confirm() {
  local answer
  echo "$1 Type $cluster to continue." >&2
  read -r answer || true
  [ "$answer" = "$cluster" ] || fail "nothing was changed"
}

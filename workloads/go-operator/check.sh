#!/usr/bin/env bash
# Checks that the correct operator passes its trials, or that a planted bug is found by its kind of fault.
#
# Usage: check.sh SEATRIAL MANAGER OUT correct|KIND [FLAGS OF SEATRIAL]...
set -euo pipefail
here=$(dirname "${BASH_SOURCE[0]}")
seatrial=$1
manager=$2
variant=$4
out=$3/$variant
shift 4

# The first difference that each bug causes.
declare -A FINDINGS=(
	[kill]='the command `dbctl set-log-level .*` was not run'
	[fail]='the command `dbctl set-log-level .*` was not run'
	[lost]='Job default/orders-schema-.*: their number is 2'
	[late]='Job default/orders-schema-.*: their number is'
	[missed]='PersistentVolumeClaim default/data-orders-0 should not be there'
	[coalesced]='Database default/orders: status.members is'
	[stale]='PersistentVolumeClaim default/data-orders-0'
)

trials() {
	"$seatrial" operator -f "$here/config/crd" -f "$here/config/rbac" -f "$here/config/webhook" \
		--service-account database-system/manager --steps "$here/steps.yaml" --rest 3 "$@"
}

# Only classic lists can be out of date. The other trials use streaming lists, which are client-go's default.
stale_trials() {
	KUBE_FEATURE_WatchListClient=false trials "$@"
}

if [ "$variant" = correct ]; then
	trials --out "$out" "$@" -- "$manager"
	stale_trials --out "$out-stale" --fault stale -- "$manager"
	exit
fi

finding=${FINDINGS[$variant]:?no such bug}
run=trials
[ "$variant" != stale ] || run=stale_trials
status=0
mkdir -p "$out"
$run --out "$out" --fault "$variant" --recovery 6 "$@" -- "$manager" --bug "$variant" | tee "$out.txt" || status=$?
if [ $status != 11 ] || ! grep -q "Finding [0-9]*: .*$finding" "$out.txt"; then
	echo "error: the bug $variant must give exit code 11 and the finding '$finding'; the exit code is $status" >&2
	exit 1
fi

#!/usr/bin/env bash
# Runs the tests of the crate etcd, of the API server and of servers, and the hollow conformance tests, on a real etcd.
#
# Usage: real.sh ETCD OLD_ETCD [OUT]
#   ETCD      an etcd program of a supported version
#   OLD_ETCD  one that servers must refuse, such as that of Debian 12 or Ubuntu 24.04
#   OUT       the directory below which logs stay if a test fails; target by default
set -euo pipefail
if [[ $# -lt 2 || $# -gt 3 || ! -x $1 || ! -x $2 ]]; then
    echo "usage: $0 ETCD OLD_ETCD [OUT], where the first two are paths of etcd programs" >&2
    exit 2
fi
ETCD=$(realpath "$1") OLD_ETCD=$(realpath "$2")
export ETCD OLD_ETCD
out=${3:+$(realpath "$3")}
cd "$(dirname "$0")/../../.."
cargo build --bin seaworthy --bin conformance
target=${CARGO_TARGET_DIR:-target}
dir=$(mktemp -d "${out:-$target}/etcd-XXXXXX")
trap 'jobs -p | xargs -r kill -9' EXIT

# Starts a command with its log in NAME.log, and waits until it prints TEXT.
start() {
    local log=$dir/$1.log text=$2
    "${@:3}" >"$log" 2>&1 &
    for _ in {1..600}; do
        grep -qs "$text" "$log" && return
        kill -0 $! 2>/dev/null || break
        sleep 0.1
    done
    echo "$1 did not start; see $log" >&2
    exit 1
}

# The tests compact etcd, so they must not meet one that already listens on the usual address.
ip=127.0.254.$((1 + $$ % 250))
export SEAWORTHY_TEST_ETCD=$ip:12379
url=http://$SEAWORTHY_TEST_ETCD
start etcd 'ready to serve client requests' "$ETCD" --data-dir "$dir/etcd" \
    --listen-client-urls "$url" --advertise-client-urls "$url" --listen-peer-urls "http://$ip:12380"

failed=0
cargo test -p etcd --test integration -- --test-threads 1 || failed=1
# The other modules need the simulator's network.
cargo test -p apiserver --test api -- apply:: encryption:: endpoints:: lagging:: objects:: quotas:: requests:: \
    services:: strategies:: versions:: watches:: || failed=1
cargo test -p seaworthy --test integration -- --ignored external_etcd:: || failed=1
start up 'again to resume it' "$target/debug/seaworthy" up --data-dir "$dir/up" --listen 127.0.0.1:0 --hollow-nodes 3 \
    --pod-cidr "127.$((1 + $$ % 250)).0.0/16" --etcd-endpoints "$url" --etcd-compaction-interval 1m
"$target/debug/conformance" --kubeconfig "$dir/up/kubeconfig" --no-containers || failed=1

if ((failed)); then
    echo "some tests failed; the logs are in $dir" >&2
    exit 1
fi
jobs -p | xargs -r kill -9
wait
rm -rf "$dir"

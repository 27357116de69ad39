#!/usr/bin/env bash
# Saves the results of a Job's finished shards as DIRECTORY/INDEX/shard.json, for `seatrial merge`.
set -euo pipefail

usage='usage: collect.sh JOB DIRECTORY [KUBECTL FLAGS]'
job=${1:?$usage} directory=${2:?$usage}
shift 2

row='{.metadata.name} {.metadata.annotations.batch\.kubernetes\.io/job-completion-index}{"\n"}'
pods=$(kubectl "$@" get pods --selector "job-name=$job" --field-selector status.phase=Succeeded \
    --output "jsonpath={range .items[*]}$row{end}")
if [ -z "$pods" ]; then
    echo "error: no pod of the Job $job has succeeded; check its name and namespace, or wait for it" >&2
    exit 1
fi
while read -r pod index; do
    # `kubectl logs --tail` would count the pieces into which the container runtime cuts a long line.
    results=$(kubectl "$@" logs "$pod" --container seatrial | tail -n 1)
    mkdir -p "$directory/$index"
    printf '%s\n' "$results" >"$directory/$index/shard.json"
done <<<"$pods"

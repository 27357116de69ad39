#!/usr/bin/env bash
# Uses a released binary to create the data directories that the `kept` test opens:
#
#   ./make.sh PROGRAM NAME [N]      writes NAME.tar.gz beside this file; needs kubectl
#
# Pods get addresses from 127.N.0.0/16 and the next range. The test must open the archive with the same ranges.
set -euo pipefail
program=$(realpath "$1")
folder=$(cd "$(dirname "$0")" && pwd)
range=${3:-211}
work=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

# run LOG ARGUMENTS...
run() {
	"$program" "${@:2}" >"$1.log" 2>&1 &
	pids+=($!)
}

# fill KUBECONFIG: creates the objects that the test checks, including a record of the pod UIDs
fill() {
	export KUBECONFIG=$1
	until kubectl get nodes 2>/dev/null | grep -q ' Ready'; do sleep 0.2; done
	kubectl create secret generic kept --from-literal=word=s3cret
	kubectl create deployment web --image=hollow/web:1 --replicas=2
	kubectl rollout status deployment/web
	kubectl create configmap kept --from-literal=text='é — 1' \
		--from-literal=pods="$(kubectl get pods -o jsonpath='{range .items[*]}{.metadata.uid}{"\n"}{end}' | sort)"
}

run up up --data-dir up --listen 127.0.0.1:17443 --pod-cidr "127.$range.0.0/16"
fill up/kubeconfig
run s1 server --name s1 --data-dir s1 --pod-cidr "127.$((range + 1)).0.0/16" --server s1=127.0.0.1:17380,127.0.0.1:17444
until [ -s s1/agent-token ]; do sleep 0.2; done
run n1 agent --node n1 --data-dir n1 --server 127.0.0.1:17444 --token-file s1/agent-token
fill s1/kubeconfig
# Unlike in a machine failure, agents stop first. The data must open regardless of what happened last.
kill "${pids[2]}" && wait "${pids[2]}" || true
kill -9 "${pids[0]}" "${pids[1]}"
tar --sort=name --owner=0 --group=0 --numeric-owner -czf "$folder/$2.tar.gz" up s1 n1

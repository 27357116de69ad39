#!/bin/sh
# Sends requests to a site until stopped: over twelve keep-alive connections, as browsers and proxies do, and over a new
# connection per request. Prints a line for each response.
#
#   ask.sh URL [HOST]
#
# If a keep-alive connection closes before the response starts, curl retries on a new one.
trap 'trap "" TERM; kill 0' TERM
report='%{stderr}status=%{http_code} exit=%{exitcode} connections=%{num_connects} %{time_total} s %{errormsg}\n'

# ask NAME CURL-OPTION...
ask() {
  name=$1
  shift
  curl --silent --output /dev/null --max-time 5 --write-out "$report" "$@" 2>&1 | sed -u "s/^/$name /"
}

for client in 1 2 3 4 5 6 7 8 9 10 11 12; do
  ask kept --rate 2/s --header "Host: ${2:-site}" "$1?[1-1000000]" &
done
ask new --rate 10/s --header "Host: ${2:-site}" --header 'Connection: close' "$1?[1-1000000]" &
wait

#!/usr/bin/env bash
# The yardstick for daily tasks: one command over ssh, on all given hosts at once.
#
# usage: bare_compose.sh KEY KNOWN_HOSTS COMMAND ADDRESS...
set -euo pipefail

pids=()
for address in "${@:4}"; do
  ssh -q -i "$1" -o "UserKnownHostsFile=$2" -o BatchMode=yes -l root "$address" "$3" &
  pids+=($!)
done
for pid in "${pids[@]}"; do wait "$pid"; done

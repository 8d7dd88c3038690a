#!/usr/bin/env bash
# The yardsticks for `up`. "start" copies a folder to three hosts and runs Compose in the services' order.
# "update" copies it and runs Compose on one host after the other, as a project of its own.
# "copy" pipes a folder from the first host to the second with tar, and does not verify it.
#
# usage: bare_up.sh KEY KNOWN_HOSTS start|update|copy FOLDER ADDRESS...
set -euo pipefail

key=$1 known_hosts=$2 action=$3 folder=$4 service=''
shift 4
addresses=("$@")
# shellcheck source=benchmarks/ssh.sh
. "$(dirname "$0")/ssh.sh"

ship() { tar -C "$folder" -c . | on "$1" 'mkdir -p bench && tar -C bench -x'; }
start() { on "$1" "cd bench && docker compose up -d --wait --no-deps $service"; }

each connect "$@"
if [ "$action" = copy ]; then
  on "$1" "tar -C $folder -c ." | on "$2" 'mkdir /var/lib/docker/copy && cd /var/lib/docker/copy && tar -x && sync -f .'
elif [ "$action" = update ]; then
  for part in "$3 db" "$2 api" "$1 api web"; do
    ship "${part%% *}"
    on "${part%% *}" "cd bench && docker compose -p script up -d --wait --no-deps ${part#* }"
  done
else
  each ship "$@"
  service=db each start "$3"
  service=api each start "$1" "$2"
  service=web each start "$1"
fi

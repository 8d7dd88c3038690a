#!/usr/bin/env bash
# The yardstick for engines without a cluster store: a swarm, an attachable network, a container on each host,
# and a ping by name between all of them. It checks nothing first and can undo nothing. Hosts work in parallel,
# and the image is uploaded while the swarm forms.
#
# usage: bare_swarm.sh KEY KNOWN_HOSTS BUSYBOX_IMAGE BUSYBOX_TAR MANAGERS ADDRESS...
#        (the first addresses are the managers)
set -euo pipefail

key=$1 known_hosts=$2 busybox_image=$3 busybox_tar=$4 managers=$5
shift 5
addresses=("$@")
first=$1
# shellcheck source=benchmarks/ssh.sh
. "$(dirname "$0")/ssh.sh"

load() { upload "$1" "$busybox_tar"; }

join() {
  local token=$worker_token
  [[ " ${addresses[*]:0:managers} " != *" $1 "* ]] || token=$manager_token
  on "$1" "docker swarm join --advertise-addr $1 --token $token $first:2377" >/dev/null
}

start() {
  on "$1" "docker run -d --name at-${1//./-} --net bench --restart always $busybox_image sleep 99999999" >/dev/null
}

ping_all() {
  local address peers=()
  for address in "${addresses[@]}"; do [ "$address" = "$1" ] || peers+=("at-${address//./-}"); done
  on "$1" "docker exec -i at-${1//./-} sh -s ${peers[*]}" <"$(dirname "$0")/ping_all.sh"
}

each connect "${addresses[@]}"
each load "${addresses[@]}" &
loading=$!
tokens=$(on "$first" "docker swarm init --advertise-addr $first >/dev/null &&
  docker network create -d overlay --attachable --subnet 10.211.0.0/16 bench >/dev/null &&
  echo \$(docker swarm join-token -q manager) \$(docker swarm join-token -q worker)")
read -r manager_token worker_token <<<"$tokens"
each join "${addresses[@]:1}"
wait "$loading"
each start "${addresses[@]}"
each ping_all "${addresses[@]}"

# Finishes what Docker gives up when it starts: it holds a container on an overlay for a while, tries it once,
# and never again; and it joins the gossip through one neighbour, once. Started with every start of the engine.
# Arguments: this engine's gossip address, and those of all others; of a swarm, which sees to its gossip itself, its
# own address alone. What it does, and why, is its output. The lines above find $python, and
# define has_unassigned_address. With the arguments `prepare ROOT`, it runs before a swarm's engine.
python=${python-}
folder=$(dirname "$0")
export LC_ALL=C DOCKER_HOST=unix:///var/run/docker.sock
unset DOCKER_CONTEXT
notes=$folder/free-addresses.json
addresses() { # ACTION ROOT [ID]: fails with 3 if it has removed that container
  [ ! "$python" ] || [ ! -e "$folder/pinned-addresses.py" ] ||
    "$python" -I -S "$folder/pinned-addresses.py" "$1" "$notes" "$2" ${3:+"$3" "$tried/$3.attempts"}
}
# A manager admits its workers a moment before it listens for their gossip, and a worker that is refused waits a minute
# for its next try (every second power loss of two hosts). If it gets no refusal, TCP tries again after a second.
gossip_refusals() { # -I to drop them, -D to end that
  for tool in iptables ip6tables; do
    $tool -w -t raw "$1" OUTPUT -p tcp --sport 7946 --tcp-flags RST RST -m comment --comment overweave-boot -j DROP
  done 2> /dev/null
}
if [ "$1" = prepare ]; then
  gossip_refusals -D
  [ ! -d "$2/swarm/raft" ] || gossip_refusals -I
  addresses note "$2"
  exit
fi

seconds=${OVERWEAVE_SECONDS:-600} tries=5 starts=3
once=${OVERWEAVE_ONCE:-/run/overweave-restarted-docker} spaces=${OVERWEAVE_SPACES:-/var/run/docker/netns}
no_store=${OVERWEAVE_NO_STORE:-/run/systemd/system/docker.service.d/zzz-overweave-no-store.conf}
tried=$(mktemp -d) || exit
aside= aside_prefix=overweave-aside-
trap '[ ! "$aside" ] || docker rename "$aside" "${aside#$aside_prefix}"; rm -rf "$tried"
  [ ! -e /etc/systemd/system/overweave-prepare.service ] || gossip_refusals -D' EXIT
trap 'exit 143' TERM INT

uptime() { cut -d. -f1 /proc/uptime; }
end=$(($(uptime) + seconds)) own=$1

engine() { # prints every overlay of the store, or of the swarm, that is there
  listed=$(timeout 20 docker network ls --no-trunc --filter driver=overlay \
    --format '{{.ID}} {{.Name}} {{.Scope}}') || return
  echo "$listed" | sed -n 's/ global$//p; s/ swarm$//p'
}

start_engine() { # systemd takes three starts a minute for an engine that can't run
  systemctl --quiet is-failed docker.service && [ "$starts" -gt 0 ] || return
  starts=$((starts - 1)) did=1
  echo "the engine does not start: systemd has given it up, once more"
  systemctl reset-failed docker.service docker.socket
  systemctl --no-block start docker.service
}

# Of each container that Docker was to start and could not, or did not (seen after a reboot under load): id, when it
# was made ("error" where Docker reports one), name, networks as name=id. In one line: engines before Go 1.16 take no
# line ends in there.
policy='.HostConfig.RestartPolicy.Name'
format="{{if or (and .State.Error (ne $policy \"no\")) (eq $policy \"always\" \"unless-stopped\")}}{{.Id}}"
format="$format {{if .State.Error}}error{{else}}{{.Created}}{{end}} {{.Name}}"
attached='{{range $name, $its := .NetworkSettings.Networks}} {{$name}}={{$its.NetworkID}}{{end}}'
format="$format$attached{{end}}"
given_up() {
  timeout 60 docker ps -aq --no-trunc --filter status=exited --filter status=created |
    xargs -r timeout 60 docker inspect --format "$format" |
    grep '^[0-9a-f]'
}

moment() { # PROPERTY of the engine's unit: prints it in seconds since 1970
  # The date of uutils takes CST for American time in China, too, and does not know HKT.
  date -d "$(TZ=UTC systemctl show -p "$1" --value docker.service)" +%s 2> /dev/null
}

by_hand() { # ID: whether somebody has stopped it, or never started it. Only Docker's own file shows that.
  config=$root/containers/$1/config.v2.json
  grep -q '"HasBeenStartedBefore":true' "$config" || return 0
  grep -q '"HasBeenManuallyStopped":true' "$config" || return 1
  # An engine that finds its containers alive, as one whose last process was killed, stops them before it
  # answers anybody, and then takes that for somebody's will (20.10, daemon.restore; measured).
  ended=$(sed -n 's/.*"FinishedAt":"\([^"]*\)".*/\1/p' "$config")
  ended=$(date -d "${ended:-none}" +%s 2> /dev/null) && began=$(moment ExecMainStartTimestamp) &&
    ready=$(moment ActiveEnterTimestamp) && [ "$ended" -ge "$began" ] && [ "$ended" -lt "$ready" ] && return 1
  return 0
}

restart_engine() {
  systemctl daemon-reload
  # Else these starts may exceed systemd's limit.
  systemctl reset-failed docker.service
  systemctl --no-block restart docker.service
}

# After a power loss, an engine that reaches its store restores its first overlay endpoint, finds no namespace for it,
# and lets no container on that overlay. With the store it forgets only one such endpoint per start; without, all of
# them (libnetwork, restoreEndpoints). The next run of this script gives it the store back.
forget_endpoints() {
  [ ! -e "$once" ] || return
  : > "$once"
  did=1
  echo "the engine is stuck with endpoints from before a power loss: restarting it without its store"
  line=$(systemctl cat docker.service | sed -n '/^ExecStart=/h; ${g; s/ --cluster-[a-z-]*=[^ ]*//gp}')
  [ ! "$line" ] || { mkdir -p "${no_store%/*}" && printf '[Service]\nExecStart=\n%s\n' "$line" > "$no_store"; }
  restart_engine
}

# A container that ends while the store has no leader, as when all of a host stops at once, leaves its endpoint there,
# and nobody else gets its name (seen at every third reboot of a leader's host). Where it is of this host it is taken
# away, as the engine does it for a name that it has no container of. Peers learn that it is gone, or whoever gets
# its address is dead to them (moby#52661).
free() { # NAME NETWORK
  network=$(echo "$overlays" | while read -r id its; do [ "$its" != "$2" ] || echo "$id"; done)
  agent_with_store leave "$own" "$network" "$1" || return
  aside=$aside_prefix$1
  if docker rename "$1" "$aside"; then
    docker network disconnect -f "$2" "$1"
    docker rename "$aside" "$1"
  fi 2>&1
  aside=
  echo "freed the name $1 on $2: an endpoint that an earlier start had left in the store kept it"
}

renew_address() { # ID NAME: restarts it if the swarm has not assigned its address; $said has the error
  rm -f "$tried/$1.stopped"
  has_unassigned_address "$1" || return 0
  echo "restarting $2: Docker gave it an address without asking the swarm"
  said=$(timeout 90 docker restart "$1" 2>&1 > /dev/null) && return
  # Docker now takes it for stopped by hand.
  : > "$tried/$1.stopped"
  false
}

start() { # ID NAME
  count=$(cat "$tried/$1" 2> /dev/null)
  why=$(docker inspect --format '{{.State.Error}}' "$1" 2> /dev/null)
  case $why in *'failed get network namespace'*) forget_endpoints && return ;; esac
  [ "${count:-0}" -lt "$tries" ] || return
  echo $((${count:-0} + 1)) > "$tried/$1"
  addresses release "$root" "$1"
  [ $? != 3 ] || { did=1 && return; }
  said=$(timeout 90 docker start "$1" 2>&1 > /dev/null) || case $said in
  *"endpoint with name $2 already exists in network "*)
    on=${said#*" already exists in network "}
    free "$2" "${on%%[!A-Za-z0-9_.-]*}" && said=$(timeout 90 docker start "$1" 2>&1 > /dev/null)
    ;;
  *"context deadline exceeded"* | *"could not find a network matching"*)
    # The control plane failed, not the container, so this try does not count.
    echo "${count:-0}" > "$tried/$1"
    false
    ;;
  *) false ;;
  esac && renew_address "$1" "$2" && {
    did=1
    if [ "$why" ]; then
      echo "started $2: Docker had given it up: $why"
    else
      echo "started $2: Docker did not, and nobody had stopped it"
    fi
    return
  }
  echo "$2 does not start: $said"
}

# Docker starts a sidecar (`--network container:`) before its swarm is up, and so before the container that it joins.
shared_networks() { # ID: prints the networks of the container whose namespace it uses, if that runs
  mode=$(timeout 20 docker inspect --format '{{.HostConfig.NetworkMode}}' "$1" 2> /dev/null)
  case $mode in
  container:*) timeout 20 docker inspect --format "{{if .State.Running}}$attached{{end}}" "${mode#*:}" 2> /dev/null ;;
  esac
}

containers() { # OVERLAYS
  given_up > "$tried/list"
  began=$(moment ExecMainStartTimestamp)
  while read -r id made name networks; do
    # Of one that was made since, and has no error, somebody who is just at it decides.
    made=$(date -d "$made" +%s 2> /dev/null) && [ "${began:-$made}" -le "$made" ] && continue
    [ ! -e "$tried/$id.stopped" ] && by_hand "$id" && continue
    name=${name#/} absent=
    case $name in
    # The power went in the middle of that.
    "$aside_prefix"*) docker rename "$id" "${name#$aside_prefix}" && name=${name#$aside_prefix} ;;
    esac
    ours=
    [ "$networks" ] || networks=$(shared_networks "$id")
    for network in $networks; do
      case " $(echo $1) " in
      *" ${network#*=} "* | *" ${network%%=*} "*) ours=1 ;;
      # `network inspect` would also take a network whose ID begins with the name.
      *) timeout 20 docker network ls --format '{{.Name}} {{.ID}}' --no-trunc | tr ' ' '\n' |
        grep -qxF "${network%%=*}" || absent=$network ;;
      esac
      # A worker of a swarm has a network only as long as a container is on it.
      [ ! "$swarm" ] || [ ! "$absent" ] || ours=1 absent=
    done
    if [ "$absent" ]; then
      missing="$missing; $name waits for its network ${absent%%=*}"
    elif [ "$ours" ]; then
      # One that starts and ends, over and over, is Docker's own business.
      start "$id" "$name" < /dev/null || [ "$why" ] || continue
      missing="$missing; $name is not running"
    fi
  done < "$tried/list"
}

# The endpoints on the store's overlays of containers that run, as boot-gossip.py takes them.
endpoint='{{println $its.NetworkID $its.EndpointID $its.IPAddress $its.IPPrefixLen $its.MacAddress}}'
joined() { # OVERLAYS
  timeout 60 docker ps -q --no-trunc |
    xargs -r timeout 60 docker inspect \
      --format "{{range \$name, \$its := .NetworkSettings.Networks}}$endpoint{{end}}" |
    while read -r network rest; do
      case " $(echo $1) " in *" $network "*) echo "$network $rest" ;; esac
    done
}

flag() { # NAME: prints what the engine was started with
  pid=$(systemctl show -p MainPID --value docker.service)
  { tr '\0' '\n' < "/proc/$pid/cmdline" | sed -n "s/^--$1=//p"; } 2> /dev/null
}

agent() { "$python" -I -S "$folder/boot-gossip.py" "$@"; }
agent_with_store() { # ACTION, ARGUMENT...
  [ "$python" ] || return
  action=$1
  shift
  agent "$action" "$(flag cluster-store)" "$(flag 'cluster-store-opt=kv\.certfile')" "$@"
}

gossip() { # OVERLAYS, ADDRESS...
  these=$1
  shift
  if [ ! "$python" ]; then
    [ "$skipped" ] || echo "no Python 3.8 or later: skipped the repair of the gossip, of FDB entries and of names" \
      "that stale endpoints hold; \`fab doctor\` checks them"
    skipped=1
    return
  fi
  # The containers are announced once, when all that starts by itself has started.
  if [ "$good" = 1 ]; then
    joined "$these" > "$tried/joined"
    agent_with_store merge "$@" < "$tried/joined"
  else
    agent merge "" "" "$@" < /dev/null
  fi
  case $? in
  0) ;;
  2) missing="$missing; the engine takes no part in the gossip" ;;
  3) did=1 missing="$missing; the gossip was split" ;;
  *) missing="$missing; the gossip could not be checked" ;;
  esac
}

# An engine that got "vtep:<nil>" for a container (see boot-gossip.py) writes the neighbour entry, and no FDB entry
# when it learns the VTEP: packets arrive only as long as the kernel remembers where some came from, for minutes
# (2 of 6 drills of five reboots). Where there is such a neighbour entry, this writes the FDB entry.
repair_fdb() { # OVERLAYS, ADDRESS...
  these=$1
  shift
  agent_with_store list "$@" > "$tried/peers" 2> /dev/null || return
  echo "$these" | while read -r id name; do
    grep -q " $id " "$tried/peers" || continue
    space=$(ls -t "$spaces"/*-"$(echo "$id" | head -c 10)" 2> /dev/null | head -n 1)
    [ "$space" ] && nsenter --net="$space" ip neigh show nud permanent > "$tried/neigh" || continue
    nsenter --net="$space" bridge fdb show > "$tried/fdb"
    while read -r vtep of address mac; do
      device=$(sed -n "s/^$address dev \([^ ]*\) lladdr $mac .*/\1/p" "$tried/neigh")
      [ "$of" = "$id" ] && [ "$device" ] || continue
      grep -q "^$mac dev $device dst .*permanent" "$tried/fdb" && continue
      nsenter --net="$space" bridge fdb replace "$mac" dev "$device" dst "$vtep" self permanent &&
        echo "wrote the missing FDB entry of $address on $name: it points to $vtep"
    done < "$tried/peers"
  done
}

# When the hosts of a swarm start together, an address can move while its first announcement is under way, and an
# engine may keep the FDB entry to the first host (moby#52661). The gossip's list of containers has the right one.
redirect_fdb() { # OVERLAYS
  places='{{range .Services}}{{range .Tasks}}{{println .EndpointIP (index .Info "Host IP")}}{{end}}{{end}}'
  echo "$1" | while read -r id name; do
    space=$(ls -t "$spaces"/*-"$(echo "$id" | head -c 10)" 2> /dev/null | head -n 1)
    [ "$space" ] || continue
    {
      nsenter --net="$space" ip neigh show nud permanent
      nsenter --net="$space" bridge fdb show
      timeout 20 docker network inspect --verbose --format "$places" "$id"
    } 2> /dev/null | awk '
      $4 == "lladdr" { mac[$1] = $5; device[$1] = $3 }
      $4 == "dst" && /permanent/ { vtep[$1] = $5; is_vtep[$5] = 1 }
      NF == 2 { host[$1] = $2; owners[$1]++ }
      END {
        # A host may take VXLAN at another address than the gossip. Then no entry leads to the latter.
        for (a in host) if (owners[a] == 1 && is_vtep[host[a]] && vtep[mac[a]] && vtep[mac[a]] != host[a])
          print a, mac[a], device[a], host[a]
      }' | while read -r address mac device vtep; do
      nsenter --net="$space" bridge fdb replace "$mac" dev "$device" dst "$vtep" self permanent &&
        echo "corrected the FDB entry of $address on $name: it points to $vtep"
    done
  done
}

if [ -e "$no_store" ]; then
  echo "restarting the engine with its store"
  rm "$no_store"
  rmdir "${no_store%/*}" 2> /dev/null
  restart_engine
  exit
fi
did= skipped= good=0
while [ "$good" -lt 2 ]; do
  missing=
  if overlays=$(engine 2>&1) &&
    about=$(timeout 60 docker info --format '{{.Swarm.LocalNodeState}} {{.DockerRootDir}}' 2> /dev/null); then
    root=${about#* } swarm=${about%% *}
    case $swarm in
    inactive) swarm= ;;
    active) ;;
    *) missing="$missing; the engine is not in its swarm yet: $swarm" ;;
    esac
    [ "$swarm" ] || gossip "$overlays" "$@"
    # Until a manager answers, each start fails and would use up one of the container's tries.
    [ "${swarm:-active}" != active ] || containers "$overlays"
    # A container that never starts must not keep the others apart.
    [ "$swarm" != active ] || [ ! "$missing" ] || redirect_fdb "$overlays"
  else
    missing="; the engine does not answer"
    start_engine
  fi
  # Twice: others may be starting, too.
  if [ "$missing" ]; then good=0; else good=$((good + 1)); fi
  if [ "$(uptime)" -ge "$end" ]; then
    echo "gave up after $seconds s: ${missing#; }"
    exit 1
  fi
  sleep 2
done
rm -f "$notes"
if [ "$swarm" ]; then redirect_fdb "$overlays"; else repair_fdb "$overlays" "$@"; fi
[ "$did" ] && echo "all there" || echo "all there: nothing was to be done"

# Finishes what Docker gives up when it starts: it holds a container on an overlay for a while, tries it once,
# and never again; and it joins the gossip through one neighbour, once. Started with every start of the engine.
# Arguments: this engine's gossip address, and those of all others; of a swarm, which sees to its gossip itself, its
# own address alone. What it does, and why, is its output. The lines above find $python, and
# define has_unassigned_address and find_overlay_namespace. Docker also gives a container up whenever a later restart
# fails. Other arguments:
#   prepare ROOT      runs before a swarm's engine
#   watch             starts such containers for as long as the engine runs
#   now               tries them at once, also during a change, and says why one stays down
#   list              prints their IDs, and those of the containers that Docker is still restarting
#   keep-down ID...   leaves these alone until somebody has started them
python=${python-}
folder=$(dirname "$0")
export LC_ALL=C DOCKER_HOST=unix:///var/run/docker.sock
unset DOCKER_CONTEXT
notes=$folder/free-addresses.json
kept_down=$folder/kept-down boot_unit=/etc/systemd/system/overweave-boot.service
case $1 in watch | now | list | keep-down) booting= ;; *) booting=1 ;; esac
before_start() { # ACTION ROOT [ID]: fails with 3 if it has removed that container, 4 if it must wait, 5 for an old copy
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
  before_start note "$2"
  exit
fi

seconds=${OVERWEAVE_SECONDS:-600} tries=5 starts=3 retreats=3 shortest_pause=5 longest_pause=30
lock=${OVERWEAVE_LOCK:-/run/overweave/lock}
once=${OVERWEAVE_ONCE:-/run/overweave-restarted-docker}
no_store=${OVERWEAVE_NO_STORE:-/run/systemd/system/docker.service.d/zzz-overweave-no-store.conf}
tried=$(mktemp -d) || exit
orphans= aside= aside_prefix=overweave-aside-
trap '[ ! "$aside" ] || docker rename "$aside" "${aside#$aside_prefix}"; rm -rf "$tried"
  [ ! "$booting" ] || [ ! -e /etc/systemd/system/overweave-prepare.service ] || gossip_refusals -D' EXIT
trap 'exit 143' TERM INT

uptime() { cut -d. -f1 /proc/uptime; }
end=$(($(uptime) + seconds)) own=$1 task=$1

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
  if [ "$booting" ]; then
    timeout 60 docker ps -aq --no-trunc --filter status=exited --filter status=created
  else
    list_failed
  fi | xargs -r timeout 60 docker inspect --format "$format" | grep '^[0-9a-f]' > "$tried/unsorted"
  # Anchors first: a swarm's node learns through them what runs elsewhere.
  grep ' /overweave-anchor-' "$tried/unsorted"
  grep -v ' /overweave-anchor-' "$tried/unsorted"
}

list_by_state() { # PATTERN: prints the IDs of the containers whose state matches. It does not wake the engine.
  grep -ls "\"State\":{[^{}]*$1" "$root"/containers/*/config.v2.json | while read -r file; do
    file=${file%/*}
    echo "${file##*/}"
  done
}

list_failed() { # prints the IDs of the containers whose last start has failed, and that are meant to run
  for failed_id in $(list_by_state '"Running":false[^{}]*"Error":"[^"]'); do
    has_no_restarts "$failed_id" || by_hand "$failed_id" || echo "$failed_id"
  done
  for failed_id in $orphans; do
    ! is_orphan "$failed_id" || echo "$failed_id"
  done
}

is_orphan() { # ID: whether it is down since the engine found it alive at its start, and stopped it
  config=$root/containers/$1/config.v2.json
  grep -qs '"HasBeenManuallyStopped":true' "$config" && grep -q '"State":{[^{}]*"Running":false[^{}]*"Error":""' "$config" &&
    ! has_no_restarts "$1" && ! by_hand "$1"
}

list_orphans() { # Their list can only shrink while the engine runs.
  for stopped_id in $(list_by_state '"Running":false'); do
    ! is_orphan "$stopped_id" || echo "$stopped_id"
  done
}

has_no_restarts() { # ID: whether its policy has none, or none left
  settings=$root/containers/$1/hostconfig.json
  grep -Eqs '"RestartPolicy":\{"Name":"(no)?"' "$settings" && return
  limit=$(sed -n 's/.*"Name":"on-failure","MaximumRetryCount":\([1-9][0-9]*\).*/\1/p' "$settings" 2> /dev/null)
  [ "$limit" ] &&
    [ "$(sed -n 's/.*"RestartCount":\([0-9]*\).*/\1/p' "$root/containers/$1/config.v2.json")" -ge "$limit" ]
}

last_start() { # ID: prints it with the time of its last start
  echo "$1 $(grep -os '"StartedAt":"[^"]*"' "$root/containers/$1/config.v2.json" | head -n 1)"
}

# Docker ignores a stop of a container that does not run, and keeps no trace of it.
keep_down() { # ID...
  {
    [ ! -e "$kept_down" ] || while read -r id started; do
      [ "$(last_start "$id")" != "$id $started" ] || echo "$id $started"
    done < "$kept_down"
    for id; do last_start "$id"; done
  } > "$kept_down.new" && mv "$kept_down.new" "$kept_down"
}

is_engine_active() { systemctl --quiet is-active docker.service; } # Else a request would make systemd start it.
is_changing() { [ -e "$lock" ] && ! flock -s -n "$lock" true; }    # whether a run of Overweave changes this host

say_once() { # ID TEXT: prints it, unless it was the last one about that container
  [ "$2" = "$(cat "$tried/$1.said" 2> /dev/null)" ] && return
  printf '%s\n' "$2" > "$tried/$1.said"
  printf '%s\n' "$2"
}

moment() { # PROPERTY of the engine's unit: prints it in nanoseconds since 1970
  # The date of uutils takes CST for American time in China, too, and does not know HKT. systemd 246 has whole seconds.
  date -d "$(TZ=UTC systemctl show -p "$1" --value docker.service --timestamp=us 2> /dev/null ||
    TZ=UTC systemctl show -p "$1" --value docker.service)" +%s%N 2> /dev/null
}

by_hand() { # ID: whether somebody has stopped it, or never started it. Only Docker's own file shows that.
  config=$root/containers/$1/config.v2.json
  [ -e "$kept_down" ] && grep -qxF "$(last_start "$1")" "$kept_down" && return
  [ ! -e "$tried/$1.stopped" ] || return
  grep -q '"HasBeenStartedBefore":true' "$config" || return 0
  grep -q '"HasBeenManuallyStopped":true' "$config" || return 1
  # An engine that finds its containers alive, as one whose last process was killed, stops them before it
  # answers anybody, and then takes that for somebody's will (20.10, daemon.restore; measured).
  ended=$(sed -n 's/.*"FinishedAt":"\([^"]*\)".*/\1/p' "$config")
  ended=$(date -d "${ended:-none}" +%s%N 2> /dev/null) || return 0
  ! { print_engine_start; cat "$once" 2> /dev/null; } | is_within "$ended"
}

print_engine_start() { echo "$(moment ExecMainStartTimestamp) $(moment ActiveEnterTimestamp)"; }

is_within() { # MOMENT: whether it lies between the two moments of a line of the input
  while read -r first last; do
    [ "$last" ] && [ "$1" -ge "$first" ] && [ "$1" -lt "$last" ] && return
  done
  false
}

restart_engine() {
  # systemd knows only the engine's last start, and by_hand needs this one, too.
  print_engine_start >> "$once"
  systemctl daemon-reload
  # Else these starts may exceed systemd's limit.
  systemctl reset-failed docker.service
  systemctl --no-block restart docker.service
}

# After a power loss, an engine that reaches its store restores its first overlay endpoint, finds no namespace for it,
# and lets no container on that overlay. With the store it forgets only one such endpoint per start; without, all of
# them (libnetwork, restoreEndpoints). The next run of this script gives it the store back.
forget_endpoints() {
  [ "$booting" ] && [ ! -e "$once" ] || return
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

stamp_tasks() { stat -c %y "$root/swarm/worker/tasks.db" 2> /dev/null; } # The swarm's answer to a start goes there.

# A fixed address looks the same whether or not the swarm has agreed. But only the start after a timeout can skip the swarm.
has_skipped_swarm() { # $why has the former error, and $tasks_stamp is from before the start
  case $why in *'attaching to network failed'*) ;; *) return 1 ;; esac
  [ "$tasks_stamp" ] && [ "$(stamp_tasks)" = "$tasks_stamp" ]
}

renew_address() { # ID NAME: restarts it if the swarm has not assigned its address; $said has the error
  rm -f "$tried/$1.stopped"
  has_skipped_swarm || has_unassigned_address "$1" || return 0
  echo "restarting $2: Docker gave it an address without asking the swarm"
  said=$(timeout 90 docker restart "$1" 2>&1 > /dev/null) && return
  # Docker now takes it for stopped by hand.
  : > "$tried/$1.stopped"
  false
}

# Either of two containers with one address may be in the right, but only an anchor can move without harm.
stop_colliding_anchors() { # for `containers` to start them again
  [ "$retreats" -gt 0 ] || return 0
  before_start collisions "$root" > "$tried/collisions"
  while read -r id reason; do
    echo "$reason"
    : > "$tried/$id.stopped"
    rm -f "$tried/$id"
    retreats=$((retreats - 1))
  done < "$tried/collisions"
}

is_due() { # ID: whether to try it now
  case $task in
  now) ;;
  watch) is_engine_active && ! is_changing ;;
  *)
    # A change that has restarted the engine may be waiting for the first tries.
    [ "${count:-0}" -lt "$tries" ] ||
      { [ "$why" ] && [ "$(uptime)" -ge "$(cat "$tried/$1.next")" ] && ! is_changing; }
    ;;
  esac
}

start() { # ID NAME: fails with 5 for an old copy
  count=$(cat "$tried/$1" 2> /dev/null) tasks_stamp=$(stamp_tasks)
  occasion="Docker did not, and nobody had stopped it"
  [ ! -e "$tried/$1.stopped" ] || occasion="it was stopped to get another address"
  why=$(docker inspect --format '{{.State.Error}}' "$1" 2> /dev/null)
  case $why in *'failed get network namespace'*) forget_endpoints && return ;; esac
  is_due "$1" || return 1
  before_start release "$root" "$1"
  case $? in
  3) did=1 && return ;;
  4)
    say_once "$1" "$2 waits until this host hears the others: they may have taken its service over"
    pause=$shortest_pause
    return 4
    ;;
  5)
    say_once "$1" "$2 stays down: its service has been placed anew; \`overweave up\` brings this host in line"
    return 5
    ;;
  esac
  echo $((${count:-0} + 1)) > "$tried/$1"
  echo $(($(uptime) + longest_pause)) > "$tried/$1.next"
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
    rm -f "$tried/$1.attempts" "$tried/$1.said"
    if [ "$why" ]; then
      echo "started $2: Docker had given it up: $why"
    else
      echo "started $2: $occasion"
    fi
    return
  }
  if [ "$booting" ]; then echo "$2 does not start: $said"; else say_once "$1" "$2 does not start: $said"; fi
}

# Docker starts a sidecar (`--network container:`) before its swarm is up, and so before the container that it joins.
shared_networks() { # ID: prints the networks of the container whose namespace it uses, if that runs
  mode=$(timeout 20 docker inspect --format '{{.HostConfig.NetworkMode}}' "$1" 2> /dev/null)
  case $mode in
  container:*) timeout 20 docker inspect --format "{{if .State.Running}}$attached{{end}}" "${mode#*:}" 2> /dev/null ;;
  esac
}

is_of_project() { # ID: whether `up` has deployed its project here
  project=$(sed -n 's/.*"com.docker.compose.project":"\([^"]*\)".*/\1/p' "$root/containers/$1/config.v2.json")
  [ "$project" ] && [ -e "/srv/overweave/.state/$project.json" ]
}

containers() { # OVERLAYS
  given_up > "$tried/list"
  [ -s "$tried/list" ] || return 0
  routed=$(timeout 20 docker network ls --no-trunc --filter label=io.overweave.routed \
    --format '{{.ID}} {{.Name}} {{.Driver}}' | sed -n 's/ bridge$//p')
  began=$(moment ExecMainStartTimestamp)
  while read -r id made name networks; do
    # Of one that was made since, and has no error, somebody who is just at it decides.
    made=$(date -d "$made" +%s%N 2> /dev/null) && [ "${began:-$made}" -le "$made" ] && [ ! -e "$tried/$id.stopped" ] &&
      continue
    { has_no_restarts "$id" || by_hand "$id"; } && continue
    name=${name#/} absent=
    case $name in
    # The power went in the middle of that.
    "$aside_prefix"*) docker rename "$id" "${name#$aside_prefix}" && name=${name#$aside_prefix} ;;
    esac
    ours=
    [ "$networks" ] || networks=$(shared_networks "$id")
    for network in $networks; do
      case " $(echo $1 $routed) " in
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
    elif [ "$ours" ] || is_of_project "$id"; then
      start "$id" "$name" < /dev/null
      case $? in
      # One that starts and ends, over and over, is Docker's own business.
      1) [ "$why" ] || continue ;;
      5) continue ;;
      esac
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
    space=$(find_overlay_namespace "$id")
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
    space=$(find_overlay_namespace "$id")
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

find_root() {
  is_engine_active && root=$(timeout 60 docker info --format '{{.DockerRootDir}}') && [ "$root" ] &&
    orphans=$(list_orphans)
}

retry_containers() { # tries each once
  overlays= swarm= missing= did=
  # Without the boot unit, this host has only a routed network, and no overlay is ours.
  if [ -e "$boot_unit" ]; then
    own=$(awk '/^ExecStart=/ { print $3 }' "$boot_unit")
    overlays=$(engine 2> /dev/null) || return
    swarm=$(timeout 60 docker info --format '{{.Swarm.LocalNodeState}}' | grep -x active)
  fi
  if [ "$swarm" ]; then
    # These tries may pin addresses, too. A boot that gave up has left its notes.
    notes=$tried/notes
    [ -e "$notes" ] || cp "$folder/free-addresses.json" "$notes" 2> /dev/null
    before_start note "$root"
  fi
  containers "$overlays"
  # What the boot unit has waited for in vain is back, so it can do the rest of its work.
  if [ "$did" ] && systemctl --quiet is-failed "${boot_unit##*/}"; then
    systemctl --no-block start "${boot_unit##*/}"
  fi
}

watch_containers() {
  root= known= next=0
  while sleep "$shortest_pause"; do
    [ "$root" ] || find_root || continue
    failed=$(list_failed)
    if [ "$failed" != "$known" ]; then
      known=$failed pause=$shortest_pause next=0
      [ "$failed" ] || rm -f "$tried"/*
    fi
    [ "$failed" ] && [ "$(uptime)" -ge "$next" ] && is_engine_active && ! is_changing || continue
    # The boot unit does the same while it runs.
    systemctl --quiet is-active "${boot_unit##*/}" && continue
    retry_containers
    next=$(($(uptime) + pause)) pause=$((pause * 2 < longest_pause ? pause * 2 : longest_pause))
  done
}

if [ ! "$booting" ]; then
  [ "$task" = watch ] || find_root || { echo "the engine does not answer" >&2 && exit 1; }
  shift
  case $task in
  watch) watch_containers ;;
  now)
    retry_containers
    # One may have needed another.
    [ ! "$did" ] || retry_containers
    true
    ;;
  list) list_failed && list_by_state '"Restarting":true' ;;
  keep-down) keep_down "$@" ;;
  esac
  exit
fi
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
    [ "$swarm" != active ] || stop_colliding_anchors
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

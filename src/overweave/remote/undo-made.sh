# What notes call as `take-back WHAT …`: takes away what the step behind a note has made, and nothing else. NOTE is
# its file: whatever is older was there before, and what came minutes later is somebody else's.
made() { # WHEN NOTE
  born=$(date -d "$1" +%s 2> /dev/null) && noted=$(stat -c %Y "$2") || return
  # Old engines tell no time of a network.
  [ "$born" -lt 0 ] || { [ "$born" -ge "$noted" ] && [ "$born" -le $((noted + ${within:-300})) ]; }
}
is_other_network() { # NAME: without such a network, Docker takes one whose ID begins like that
  case $(docker network inspect "$1" --format '{{.Name}} {{.Id}}' 2> /dev/null) in
  "$1 "*) false ;;
  *" $1"*) ;;
  *) false ;;
  esac
}
remove() { # container|network|service NAME NOTE
  [ "$1" != network ] || ! is_other_network "$2" || return 0
  field=Created
  [ "$1" != service ] || field=CreatedAt
  born=$(docker "$1" inspect --format "{{json .$field}}" "$2" 2> /dev/null | tr -d '"')
  [ "$born" ] && made "$born" "$3" || return 0
  if [ "$1" = container ]; then
    docker rm -fv "$2" > /dev/null
    return
  fi
  # Other hosts are still at it: their containers are on it.
  tries=${tries:-30}
  until said=$(docker "$1" rm "$2" 2>&1); do
    docker "$1" inspect "$2" > /dev/null 2>&1 || return 0
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || { echo "$said"; return 1; }
    sleep 1
    [ "$1" != network ] || ! is_other_network "$2" || return 0
  done
}
remove_namespaces() { # NOTE: those of overlays that are gone. An engine that stops together with its store leaves them
  networks=$(timeout 60 docker network ls -q --no-trunc) || return
  find_overlay_namespaces | while read -r space id; do
    [ "$id" ] && made "@$(stat -c %Y "$space")" "$1" || continue
    case $networks in *"$id"*) continue ;; esac
    links=$(nsenter --net="$space" ip -o link show type veth) && [ ! "$links" ] || continue
    # The kernel frees a namespace late, and until then its device blocks the VNI.
    nsenter --net="$space" ip -o link show type vxlan | sed 's/^[0-9]*: \([^:@]*\).*/link del \1/' |
      nsenter --net="$space" ip -batch -
    umount "$space"
    rm -f "$space"
  done
}
create() { # --driver DRIVER WORDS… NAME: a network that was replaced, unless it is there
  for name; do :; done
  # An engine that has just left a network may reach its store only at the next try (moby#39036).
  # An overlay that took the name stays until the other hosts have left it, and one of them has removed it.
  tries=40
  until
    if ! is_other_network "$name" && driver=$(docker network inspect "$name" --format '{{.Driver}}' 2> /dev/null); then
      said="network $name is still an overlay"
      [ "$driver" != overlay ] || [ "$2" = overlay ]
    else
      said=$(docker network create "$@" 2>&1)
    fi
  do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || { echo "$said"; return 1; }
    sleep 1
  done
}
leave() { # NOTE [wait]: the swarm that this host came into. "wait": it goes on, and makes a worker of this one first
  its=$(docker info --format '{{.Swarm.LocalNodeState}} {{.DockerRootDir}}' 2> /dev/null) || return
  [ "${its%% *}" != inactive ] || return 0
  # The engine writes its other files anew when it starts.
  came="${its#* }/swarm/worker"
  [ -e "$came" ] || came="${its#* }/swarm/docker-state.json"
  made "@$(stat -c %Y "$came")" "$1" || return 0
  tries=20
  if [ ! "$2" ] && [ "$({ docker service ls -q; docker secret ls -q; docker config ls -q; } 2> /dev/null)" ]; then
    echo "the swarm that was begun here holds services, secrets or configs by now: it stays"
    return 1
  fi
  while [ "$2" ] && [ "$tries" -gt 0 ] && docker info --format '{{.Swarm.ControlAvailable}}' | grep -q true; do
    tries=$((tries - 1))
    sleep 1
  done
  # An engine that leaves while it still sets the ingress network up never gets rid of that. The setup gets 5 s to
  # begin, and a minute to end: see steps/ingress_setup.py.
  tries=65
  until docker network inspect docker_gwbridge 2> /dev/null | grep -q ingress-sbox || [ "$tries" = 0 ]; do
    [ "$tries" -gt 60 ] || docker network inspect ingress 2> /dev/null | grep -q '"Containers": {' || break
    tries=$((tries - 1))
    sleep 1
  done
  # A busy engine gives up after 15 s, and is out after another try.
  tries=4
  until said=$(docker swarm leave --force 2>&1); do
    tries=$((tries - 1))
    case $said in
    *"not part of a swarm"*) break ;;
    *"deadline exceeded"*) [ "$tries" = 0 ] || continue ;;
    esac
    echo "$said"
    return 1
  done
  restore_names 2> /dev/null
}
forget() { # ADDRESS NOTE: the node that came from there into the swarm of this manager, once it has left
  about='{{.Status.Addr}} {{with .ManagerStatus}}{{.Addr}}{{end}} {{.CreatedAt.Unix}} {{.Spec.Role}} {{.ID}}'
  tries=40
  while [ "$tries" -gt 0 ]; do
    there=$(docker node ls -q 2> /dev/null | xargs -r docker node inspect --format " $about" 2> /dev/null) || return 0
    there=$(echo "$there" | grep -F -e " $1 " -e " $1:") || return 0
    left= over=
    timeout 2 bash -c ": < /dev/tcp/$1/7946" 2> /dev/null || over=1
    while read -r line; do
      id=${line##* } line=${line% *}
      role=${line##* } line=${line% *}
      made "@${line##* }" "$2" || continue
      [ "$role" != manager ] || docker node demote "$id" > /dev/null 2>&1
      # Managers take it for ready for 15 s more: where its gossip has ended, it has left.
      docker node rm ${over:+--force} "$id" > /dev/null 2>&1 || left=$id
    done <<X
$there
X
    [ "$left" ] || return 0
    tries=$((tries - 1))
    sleep 1
  done
  docker node rm --force "$left" > /dev/null
}
start() { # NAME…: containers that ran before; NAME/paused was paused. In whatever order they need each other
  tries=10
  while [ $# -gt 0 ]; do
    left=
    for its; do
      name=${its%/paused}
      state=$(docker container inspect --format '{{.State.Status}}' "$name" 2> /dev/null) || continue
      case $state in
      running | paused | restarting) ;;
      *)
        { docker start "$name" && if has_unassigned_address "$name"; then docker restart "$name"; fi; } > /dev/null 2>&1 ||
          left="$left $its"
        ;;
      esac
      [ "$name" = "$its" ] || [ "$state" = paused ] || docker pause "$name" > /dev/null 2>&1
    done
    set -- $left
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || break
    [ $# = 0 ] || sleep 1
  done
  for its; do
    name=${its%/paused}
    # To try that again at each run would help nobody: it is said where somebody looks.
    why=$(docker container inspect --format '{{.State.Error}}' "$name")
    logger -t overweave "$name ran before the engine restarted, and does not start: $why"
  done
  true
}

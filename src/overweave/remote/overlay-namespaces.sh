# Finds the network namespaces of Docker's overlays. Where an engine mounts them, and under which names, has changed:
# up to 29.9 it is netns/NUMBER-ID, cut to 12 characters, and from 29.10 on netns/overlay/0-ID.
list_mounted_namespaces() { # prints each path, but not those of `ip netns`, which are the user's
  awk '$4 ~ /^net:/ && $5 !~ "^/run/netns/" && !seen[$4]++ { print $5 }' "${OVERWEAVE_MOUNTS:-/proc/self/mountinfo}"
}
read_overlay_vni() { # PATH: prints that of a device that was made outside, which no container can do, and answers ARP
  nsenter --net="$1" ip -d -o link show type vxlan 2> /dev/null |
    sed -n '/ link-netnsid .* proxy /{s/.* vxlan id \([0-9]*\) .*/\1/p;q;}'
}
list_overlay_namespaces() ( # prints NUMBER PATH ID VNI, the newest last. ID is the start of the network's; - is unknown
  for space in $(list_mounted_namespaces); do
    file=${space##*/} vni=-
    case $file in
    lb_* | ingress_sbox | default) continue ;;
    *[!0-9a-f]*) ;;
    ????????????) continue ;; # A container's. To look into hundreds would take seconds.
    esac
    number=${file%%-*} id=${file#*-}
    case $number:$id in "$file:"* | :* | *: | *[!0-9]*:* | *:*[!0-9a-z]*) number=0 id=- ;; esac
    # One that Docker has named for a network counts also without its device, which is then the fault to report.
    case $space:$id in /run/docker/*:[!-]*) ;; *) vni=$(read_overlay_vni "$space") ;; esac
    [ ! "$vni" ] || echo "$number $space $id $vni"
  done | sort -n
)
ask_network_of_vni() { # VNI: prints the ID. A call to an engine that is down would start it
  systemctl --quiet is-active docker.service || return 0
  timeout 10 docker -H unix:///var/run/docker.sock network ls --quiet --no-trunc --filter driver=overlay |
    timeout 10 xargs -r docker -H unix:///var/run/docker.sock network inspect \
      --format '{{.Id}} ,{{index .Options "com.docker.network.driver.overlay.vxlanid_list"}},' |
    sed -n "/,$1,/{s/ .*//p;q;}"
}
find_overlay_namespaces() ( # [NETWORK ID]: prints PATH ID of that network's or of all, the newest last
  list_overlay_namespaces | while read -r number space id vni; do
    # An ID in the name comes first: a store that has lost its data gives the same VNI to another network.
    [ "$id" != - ] || id=$(ask_network_of_vni "$vni" 2> /dev/null < /dev/null)
    case ${1:-${id:--}} in "${id:--}"*) echo "$space $id" ;; esac
  done
)
find_overlay_namespace() { # NETWORK ID: prints the path of the one in use
  find_overlay_namespaces "$1" | sed -n '$s/ .*//p'
}

# The encrypted tunnel between the hosts. Its unit runs `up` before the engine starts, and `down`.
# Beside this script: private.key, which never leaves the host, interface.conf and peers.conf.
#   meet           takes a new peers.conf from standard input, and calls nobody yet
#   call SECONDS   calls the peers that this host has to call, and prints the keys of those that don't answer
#   load           gives WireGuard the peers again
#   watch          looks up the names of peers again that are silent: WireGuard does that only once
# wg gets pipes and no files, not even by `<` or `>`: its AppArmor profile allows only those in /etc/wireguard.
set -e
umask 077
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C WG_ENDPOINT_RESOLUTION_RETRIES=2
name=overweave0 keeps=''
cd "$(dirname "$0")"
. ./interface.conf

peers() { # With a routed network, each peer also gets the slices that are reached through it.
  slices=/var/lib/overweave/routed/tunnel.sed
  if [ -s $slices ]; then sed -f $slices peers.conf; else cat peers.conf; fi
}
load() { # [PATTERN of lines to leave out]
  # Without `wg syncconf`, by which wireguard-go opens its socket anew, and loses packets.
  [ -e peers.conf ] || : > peers.conf
  for key in $(wg show "$name" peers); do
    grep -qxF "PublicKey = $key" peers.conf || wg set "$name" peer "$key" remove
  done
  # A name that can't be looked up yet must not keep all others out: `watch` tries it again.
  peers | sed "/^${1:-#}/d" | wg addconf "$name" /dev/stdin ||
    peers | sed "/^${1:-#}/d; /^Endpoint = .*[A-Za-z]/d" | wg addconf "$name" /dev/stdin
}
route() {
  sh ./routes.sh up
  sh ./guard.sh update
}
has_names() { grep -q '^Endpoint = .*[A-Za-z]' peers.conf; }
now() { date +%s; }
silent() { # [KEY]: the peers that this host has to call, or this one, if they have not answered for three minutes
  wg show "$name" dump | {
    read -r own
    while read -r key shared endpoint allowed answered received sent keepalive; do
      [ "$keepalive" != off ] && [ "${1:-$key}" = "$key" ] && [ $(($(now) - answered)) -ge 180 ] && echo "$key"
    done
    true
  }
}
pass_on() { # -I or -D: a rule for packets between other hosts, which Docker's policy drops
  iptables -w 10 -C FORWARD -i "$name" -o "$name" -j ACCEPT 2> /dev/null && has=1 || has=
  case $1$has in -I | -D1) iptables -w 10 "$1" FORWARD -i "$name" -o "$name" -j ACCEPT ;; esac
}

case $1 in
up)
  # First of all: from now on, nothing of the overlay passes outside of the tunnel.
  sh ./guard.sh up
  [ -s private.key ] || {
    made=$(wg genkey)
    echo "$made" > private.key.new
    mv private.key.new private.key
  }
  if ! ip link show dev "$name" > /dev/null 2>&1 && ! ip link add "$name" type wireguard 2> /dev/null; then
    # A program does what this kernel can't.
    [ -c /dev/net/tun ] || modprobe tun || true
    WG_PROCESS_FOREGROUND=1 wireguard-go -f "$name" &
    # Wait until its socket listens. `wg` must not ask earlier: it would delete the socket as stale, which ends
    # the program.
    tries=600
    until grep -q " 00010000 .*/wireguard/$name\.sock\$" /proc/net/unix; do
      tries=$((tries - 1))
      [ "$tries" -gt 0 ] && kill -0 $! || { echo "neither the kernel nor wireguard-go makes a tunnel"; exit 1; }
      sleep 0.05
    done
  fi
  [ "$(wg show "$name" private-key)" = "$(cat private.key)" ] ||
    cat private.key | wg set "$name" private-key /dev/stdin
  [ "$(wg show "$name" listen-port)" = "$port" ] || wg set "$name" listen-port "$port"
  load
  for old in $(ip -4 -o address show dev "$name" | sed 's/.* inet \([^ ]*\) .*/\1/'); do
    [ "$old" = "$address" ] || ip address delete "$old" dev "$name"
  done
  ip address replace "$address" dev "$name"
  ip link set "$name" mtu "$mtu" up
  # The kernel adds the route of an address only with the address.
  [ "$(ip -4 route show dev "$name")" ] || { ip address delete "$address" dev "$name"; ip address add "$address" dev "$name"; }
  if [ "$relays" ]; then
    sysctl -qw net.ipv4.ip_forward=1
    pass_on -I
  elif command -v iptables > /dev/null; then
    pass_on -D
  fi
  route
  # One at a time, whoever starts it.
  flock -n -o /run/overweave-routes.watch sh ./routes.sh watch &
  if has_names; then flock -n -o /run/overweave-tunnel.lock sh ./tunnel.sh watch & fi
  ;;
down)
  if command -v iptables > /dev/null; then pass_on -D || true; fi
  ip link delete "$name" 2> /dev/null || true
  sh ./routes.sh up
  # The guard stays: an overlay that is encrypted must not open when its tunnel stops.
  ;;
meet)
  cat > peers.conf.new
  sync peers.conf.new 2> /dev/null || true
  mv peers.conf.new peers.conf
  load PersistentKeepalive
  route
  ;;
call)
  load
  if has_names; then systemctl reload overweave-tunnel.service; fi
  end=$(($(now) + $2))
  while left=$(silent) && [ "$left" ] && [ "$(now)" -lt "$end" ]; do sleep 0.05; done
  echo "$left"
  ;;
load) load ;;
watch)
  while sleep 60; do
    while read -r word is value; do
      case "$word $value" in
      "PublicKey "*) key=$value ;;
      "Endpoint "*[A-Za-z]*) [ ! "$(silent "$key")" ] || wg set "$name" peer "$key" endpoint "$value" || true ;;
      esac
    done < peers.conf
  done
  ;;
esac

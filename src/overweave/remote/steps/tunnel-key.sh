# Gives one host of a running tunnel a new key. The first argument is the tunnel's folder. In this order:
#   make             on the host: makes the key, and prints its public half
#   expect OLD NEW   on each peer: accepts both keys, and changes to the new one as soon as the host greets with it.
#                    The peer waits for that by itself, so the pause does not depend on how far away ssh is
#   use              on the host: takes the new key, and greets all peers
#   keep OLD NEW     on each peer: fails unless it has changed to the new key
# wg gets pipes and no files, as in tunnel.sh.
set -e
umask 077
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C
name=overweave0 old=$3 new=$4
cd "$1"

shown() { # WHAT KEY
  wg show "$name" "$1" | while read -r key value; do [ "$key" != "$2" ] || echo "$value"; done
}
has_greeted() { [ "$(shown latest-handshakes "$new")" -gt 0 ]; }
has_changed() { ! wg show "$name" peers | grep -qxF "$old"; }
await() {
  tries=2000
  until "$1"; do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || return 1
    sleep 0.01
  done
}
keepalives() { # SECONDS, or \2 for each peer's own
  echo "$peers" | sed "s/^\([^[:space:]]*\)[[:space:]]\(.*\)/peer \1 persistent-keepalive $1/"
}

case $2 in
make)
  cp private.key private.key.before
  made=$(wg genkey)
  echo "$made" > private.key.next
  sync private.key.before private.key.next 2> /dev/null || true
  echo "$made" | wg pubkey
  ;;
expect)
  allowed=$(shown allowed-ips "$old" | tr ' ' ,) keepalive=$(shown persistent-keepalive "$old")
  wg set "$name" peer "$new"
  {
    await has_greeted &&
      wg set "$name" peer "$new" allowed-ips "$allowed" persistent-keepalive "$keepalive" peer "$old" remove
  } < /dev/null > /dev/null 2>&1 &
  ;;
use)
  mv private.key.next private.key
  peers=$(wg show "$name" persistent-keepalive)
  off=$(keepalives off) on=$(keepalives 25)
  # WireGuard greets a peer at once when its keepalive is switched on.
  cat private.key | wg set "$name" private-key /dev/stdin $off
  [ "$peers" ] || exit 0
  wg set "$name" $on
  wg set "$name" $(keepalives '\2')
  ;;
keep)
  await has_changed || { echo "the other host has not greeted with its new key"; exit 1; }
  sed "s#^PublicKey = $old\$#PublicKey = $new#" peers.conf > peers.conf.new
  sync peers.conf.new 2> /dev/null || true
  mv peers.conf.new peers.conf
  ;;
esac

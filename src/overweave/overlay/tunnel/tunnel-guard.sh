# Keeps the overlay in its tunnel: none of its packets leaves by another interface, and its ports accept none from one.
#
# Whatever routes.sh leads into the tunnel is dropped on any other path, by two layers. Each is enough alone:
# - a table of nftables. What it drops, no other table accepts, and firewalld, ufw, iptables and Docker leave it alone
#   when they reload. But `nft flush ruleset` removes it, which nftables.service runs at every start, reload and stop.
# - IPsec policies that block, which no firewall touches. They need no daemon and no keys.
# The table also closes the ports that the file `closed` lists.
#
#   up       writes both layers, and starts the program that watches them
#   update   writes them for new peers, routes or a new interface, unless the guard is down
#   check    prints the layers that are not as they were written
#   down     removes all
#   watch    writes a layer again when it has changed
set -eu
umask 077
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C
name=overweave0 unit=overweave-guard state=/run/overweave-guard
# Docker's policies for `--opt encrypted` have the priority 0, and still come first.
allow=4788 block=4789
cd "$(dirname "$0")"

list() { echo $* | sed 's/ /, /g'; }
numbers() { # PROTOCOL PROTOCOL/PORT…
  protocol=$1
  shift
  for port; do [ "${port%/*}" != "$protocol" ] || echo "${port#*/}"; done
}

table() {
  closed=$(cat closed 2> /dev/null || :)
  # In one transaction, so that no packet meets half of it.
  echo 'add table inet overweave'
  echo 'delete table inet overweave'
  echo 'add table inet overweave'
  if [ "$closed" ]; then
    rule='add rule inet overweave tunnel_only'
    echo 'add chain inet overweave tunnel_only { type filter hook input priority -300; }'
    echo "$rule iifname { \"lo\", \"$name\" } accept"
    for protocol in tcp udp; do
      some=$(list $(numbers $protocol $closed))
      [ ! "$some" ] || echo "$rule $protocol dport { $some } counter drop"
    done
  fi
  # Not the hook output: a mark that is set there can still change the interface.
  rule='add rule inet overweave no_leak'
  echo 'add chain inet overweave no_leak { type filter hook postrouting priority -300; }'
  echo "$rule oifname { \"lo\", \"$name\" } accept"
  echo "$rule ip daddr $subnet counter drop"
  [ "$targets" ] || return 0
  rule="$rule ip daddr { $(list $targets) }"
  for protocol in tcp udp; do
    some=$(list $(numbers $protocol $ports))
    [ "$some" ] || continue
    echo "$rule $protocol dport { $some } counter drop"
    echo "$rule ip saddr { $(list $sources) } $protocol sport { $some } counter drop"
    # An ICMP error quotes some 500 bytes of a packet that came through the tunnel. These are its protocol and its port.
    [ $protocol = tcp ] && quoted=6 || quoted=17
    echo "$rule icmp type destination-unreachable @th,136,8 $quoted @th,240,16 { $some } counter drop"
  done
}

policies() {
  # By its index: the policy of an interface that is gone can't be deleted by its name.
  index=$(ip -o link show dev $name 2> /dev/null | sed 's/:.*//')
  [ ! "$index" ] || echo "src 0.0.0.0/0 dst 0.0.0.0/0 dev if$index dir out action allow priority $allow"
  end="dir out action block priority $block"
  echo "src 0.0.0.0/0 dst $subnet $end"
  for target in $targets; do
    for port in $ports; do
      # By number: a small system has no /etc/protocols.
      case $port in
      udp/*) echo "src 0.0.0.0/0 dst $target proto 17 dport ${port#*/} $end" ;;
      tcp/*)
        echo "src 0.0.0.0/0 dst $target proto 6 dport ${port#*/} $end"
        for source in $sources; do echo "src $source dst $target proto 6 sport ${port#*/} $end"; done
        ;;
      esac
    done
  done
}

write_policies() {
  policies > $state/policies.new
  touch $state/policies
  # It stops at the first error, so nothing is blocked unless the tunnel is allowed.
  sed 's/^/xfrm policy update /' $state/policies.new | ip -batch - ||
    echo "the kernel takes no IPsec policies: only nftables keeps the overlay in its tunnel" >&2
  grep -vxFf $state/policies.new $state/policies | sed 's/^/xfrm policy delete /; s/ action .*//' |
    ip -force -batch - 2> /dev/null || :
  mv $state/policies.new $state/policies
}
listed() { nft -s -nn list table inet overweave 2> /dev/null; }
write_table() {
  # If nft fails at once, each further line of the table would add an error that hides its own.
  table 2> /dev/null | nft -f - || { echo "nft can't write the rules that keep the overlay in its tunnel" >&2; exit 1; }
  listed | cat > $state/table # SELinux may not let nft write there.
}
has_table() { [ -s $state/table ] && [ "$(listed)" = "$(cat $state/table)" ]; }
has_policies() {
  found=$(ip -o xfrm policy list dir out 2> /dev/null | grep -cE " priority ($allow|$block) " || :)
  [ -s $state/policies ] && [ "$found" -ge "$(wc -l < $state/policies)" ]
}

locked() ( # COMMAND…, with the settings of now
  flock 9
  settings=$(sh ./routes.sh settings)
  eval "$settings"
  "$@"
) 9> $state/lock
write() {
  write_policies
  write_table
}
restore() {
  has_table || write_table
  has_policies || write_policies
}

stop() {
  # With version 1 of control groups, systemd may wait in vain for the end of a process. So they end before.
  systemctl kill $unit 2> /dev/null && sleep 0.1
  systemctl stop $unit 2> /dev/null || :
  systemctl reset-failed $unit 2> /dev/null || :
}

case $1 in
up)
  mkdir -p $state
  # Two units run this, and would each start the program.
  exec 8> $state/starting
  flock 8
  locked write
  stop
  systemd-run --quiet --no-block --unit=$unit --description="Keep the overlay in its tunnel" \
    --property=Restart=always --property=RestartSec=1 --property=TimeoutStopSec=1 \
    /usr/bin/env sh "$PWD/guard.sh" watch
  ;;
update) [ ! -d $state ] || locked write ;;
check)
  has_table || echo table
  has_policies || echo policies
  ;;
down)
  stop
  rm -rf $state
  nft delete table inet overweave 2> /dev/null || :
  ip xfrm policy deleteall dir out action block priority $block 2> /dev/null || :
  ip xfrm policy deleteall dir out action allow priority $allow 2> /dev/null || :
  ;;
watch)
  {
    # Not `monitor destroy tables`: an nft that also has the command `destroy` refuses that word here.
    nft monitor tables &
    # Single rules and policies change without a word to that.
    while echo; do sleep 10; done
  } | while read -r _; do locked restore; done
  exit 1 # systemd starts it again
  ;;
esac

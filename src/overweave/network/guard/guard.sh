# The guard. It has two parts, each with its folder, which has its settings and a copy of this script:
# - guard: the ports that the file `members` lists accept packets only from its addresses, and from the swarm's nodes.
# - tunnel: whatever routes.sh leads into the tunnel is dropped on any other path, and so is what comes from outside to the
#   ports that the file `closed` lists.
#
# Both parts share two layers, of which each is enough alone:
# - a table of nftables. What it drops, no other table accepts, and firewalld, ufw, iptables and Docker leave it alone
#   when they reload. But `nft flush ruleset` removes it, which nftables.service runs at every start, reload and stop.
# - IPsec policies that block, which no firewall touches. They need no daemon, no keys and no package.
#
#   up       turns this folder's part on, writes both layers, and starts the program that watches them
#   update   writes them for new peers, routes or a new interface, unless the guard is down
#   admit    PID [ADDRESS...]: also accepts these addresses, in place of those before, for as long as that process lives
#   check    prints the layers that are not as they were written
#   faults   prints those that the kernel could have, and `open` if no layer closes all ports
#   down     turns this folder's part off, and with the last one removes all
#   watch    writes a layer again when it or the swarm has changed
#
# overlay-namespaces.sh stands before this.
set -eu
umask 077
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C
name=overweave0 unit=overweave-guard state=/run/overweave-guard
# Docker's policies for `--opt encrypted` have the priority 0, and still come first.
allow=4788 block=4789
# After those of any VPN, which must go on deciding about its own packets.
allow_in=2000004788 block_in=2000004789
cd "${0%/*}"
part=${PWD##*/}
cd ..

is_on() { # PART
  { [ -e "$1/members" ] || [ -e "$1/interface.conf" ]; } && [ ! -e "$state/$1.down" ]
}

list() { echo $* | sed 's/ /, /g'; }
numbers() { # PROTOCOL PROTOCOL/PORT…
  protocol=$1
  shift
  for port; do [ "${port%/*}" != "$protocol" ] || echo "${port#*/}"; done
}

# The engine writes these entries for what its gossip tells it, so they also have the nodes that have joined by hand.
list_swarm_nodes() {
  list_overlay_namespaces | while read -r number overlay rest; do
    nsenter --net="$overlay" bridge fdb show 2> /dev/null || :
  done | sed -n 's/.* dst \([0-9a-f.:]*\) .*self.* permanent.*/\1/p'
}
list_guests() {
  for file in "$state"/guest.*; do
    if [ -d "/proc/${file##*.}" ]; then cat "$file"; elif [ -e "$file" ]; then rm -f "$file"; fi
  done
}
read_members() { # Sets `guarded`, `senders`, and `foreign`: PORT/VNI of each VXLAN device of another program.
  guarded='' senders='' foreign=''
  is_on guard || return 0
  . ./guard/members
  case $guarded in
  *udp*) # Only an overlay has such a port.
    addresses="$addresses $(list_swarm_nodes)"
    foreign=$(echo $(ip -d -o link show type vxlan 2> /dev/null |
      sed -n '/^[0-9]*: vx-/d; s|.* vxlan id \([0-9]*\) .* dstport \([0-9]*\) .*|\2/\1|p'))
    ;;
  esac
  senders=$(echo $(printf '%s\n' $addresses $(list_guests) | sort -u))
}
list_foreign_vnis() { # PROTOCOL/PORT
  for device in $foreign; do [ "udp/${device%/*}" != "$1" ] || echo "${device#*/}"; done
}

table() {
  # In one transaction, so that no packet meets half of it.
  echo 'add table inet overweave'
  echo 'delete table inet overweave'
  echo 'add table inet overweave'
  [ ! "$guarded" ] || members_chains
  [ ! "$subnet" ] || tunnel_chains
}
members_chains() {
  echo 'add chain inet overweave members_only { type filter hook input priority -299; }'
  echo 'add chain inet overweave members'
  rule='add rule inet overweave members' ipv4='' ipv6=''
  echo "$rule iifname \"lo\" accept"
  for sender in $senders; do
    case $sender in *:*) ipv6="$ipv6${ipv6:+, }$sender" ;; *) ipv4="$ipv4${ipv4:+, }$sender" ;; esac
  done
  [ ! "$ipv4" ] || echo "$rule ip saddr { $ipv4 } accept"
  [ ! "$ipv6" ] || echo "$rule ip6 saddr { $ipv6 } accept"
  echo "$rule counter drop"
  rule='add rule inet overweave members_only'
  for port in $guarded; do
    for vni in ${foreign:+$(list_foreign_vnis $port)}; do echo "$rule udp dport ${port#*/} @th,96,24 $vni accept"; done
    echo "$rule ${port%/*} dport ${port#*/} jump members"
  done
}
tunnel_chains() {
  closed=$(cat tunnel/closed 2> /dev/null || :)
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
  [ ! "$subnet" ] || tunnel_policies
  members_policies . 32 0.0.0.0/0
  members_policies : 128 ::/0
}
members_policies() { # the separator, the bits and the whole range of a family's addresses
  for port in $guarded; do
    # A policy can't tell VNIs apart.
    [ ! "${foreign:+$(list_foreign_vnis $port)}" ] || continue
    case $port in udp/*) number=17 ;; *) number=6 ;; esac
    end="dst $3 proto $number dport ${port#*/} dir in action"
    for sender in $senders; do
      case $sender in *"$1"*) echo "src $sender/$2 $end allow priority $allow_in" ;; esac
    done
    echo "src $3 $end block priority $block_in"
  done
}
tunnel_policies() {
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

is_refused() { [ -e "$state/$1.refused" ]; } # LAYER
note_success() { ! is_refused "$1" || rm "$state/$1.refused"; }
write_policies() {
  policies > $state/policies.new
  # It stops at the first error, so nothing is blocked unless the tunnel and the members are allowed.
  if sed 's/^/xfrm policy update /' $state/policies.new | ip -batch -; then
    note_success policies
  else
    : > $state/policies.refused
    echo "the kernel takes no IPsec policies: the guard has only nftables" >&2
  fi
  [ ! -e $state/policies ] ||
    grep -vxFf $state/policies.new $state/policies | sed 's/^/xfrm policy delete /; s/ action .*//' |
    ip -force -batch - 2> /dev/null || :
  mv $state/policies.new $state/policies
}
listed() { nft -s -nn list table inet overweave 2> /dev/null; }
# An nft that Overweave has installed goes with the tunnel or the routed network, and could not change the table then.
may_use_nft() { [ "$subnet" ] || ! grep -qsE '^nftables(:| |$)' /var/lib/overweave/packages; }
write_table() {
  # If nft fails at once, each further line of the table would add an error that hides its own.
  if may_use_nft && table 2> /dev/null | nft -f -; then
    note_success table
    listed | cat > $state/table # SELinux may not let nft write there.
  else
    : > $state/table.refused
    ! may_use_nft || echo "nft can't write the guard's rules" >&2
    [ ! "$subnet" ] || exit 1
    # One from before would not know the new members.
    nft delete table inet overweave 2> /dev/null || :
  fi
}
has_table() { [ -s $state/table ] && [ "$(listed)" = "$(cat $state/table)" ]; }
has_policies() {
  found=$(ip -o xfrm policy list 2> /dev/null |
    grep -cE "dir (out .*priority ($allow|$block)|in .*priority ($allow_in|$block_in)) " || :)
  [ -e $state/policies ] && [ "$found" -ge "$(wc -l < $state/policies)" ]
}

# SELinux logs a denial for each `ip` and `nft` that inherits a lock's file. After `9>&-`, only the shell holds the lock.
locked() ( # COMMAND…, with the settings of now
  flock 9
  {
    settings=''
    ! is_on tunnel || settings=$(sh tunnel/routes.sh settings)
    eval "subnet=''; $settings"
    read_members
    "$@"
  } 9>&-
) 9> $state/lock
await_writer() { # Halfway through a change, the layers would look damaged.
  [ -e $state/lock ] || return 0
  exec 9< $state/lock
  flock -s -w 2 9 || :
}
write() {
  write_policies
  write_table
  echo " $senders $foreign " > $state/senders
  for port in ${foreign:+$guarded}; do list_foreign_vnis $port; done > $state/shared
}
restore() {
  [ "$(cat $state/senders)" = " $senders $foreign " ] || write
  for layer in table policies; do
    # A host may get nft later. Until then, its journal need not hear of each try.
    if is_refused $layer; then write_$layer 2> /dev/null; else has_$layer || write_$layer; fi
  done
}
is_news() { # the words of a line of the monitors
  case $* in
  '' | 'delete table inet overweave'*) ;;
  '[nsid '[0-9]*' PERMANENT'*)
    read -r known < $state/senders
    case " dev Deleted $known " in *" ${2#*]} "*) return 1 ;; esac
    ;;
  *) return 1 ;;
  esac
}

stop() {
  # With version 1 of control groups, systemd may wait in vain for the end of a process. So they end before.
  systemctl kill $unit 2> /dev/null && sleep 0.1
  systemctl stop $unit 2> /dev/null || :
  systemctl reset-failed $unit 2> /dev/null || :
}
start() { # the PART whose copy of this script is to watch
  # Several units run this, and would each start the program.
  exec 8> $state/starting
  flock 8
  locked write 8>&-
  # A watcher of an earlier version has left no note.
  if [ -e $state/watched ] || is_on tunnel; then stop; fi
  : > $state/watched
  systemd-run --quiet --no-block --unit=$unit --description="Keep the guard of Overweave's network whole" \
    --property=Restart=always --property=RestartSec=1 --property=TimeoutStopSec=1 \
    /usr/bin/env sh "$PWD/$1/guard.sh" watch
}

case $1 in
up)
  mkdir -p $state
  [ ! -e "$state/$part.down" ] || rm "$state/$part.down"
  start "$part"
  ;;
update) [ ! -d $state ] || locked write ;;
admit)
  [ -d $state ] || exit 0
  file=$state/guest.$2
  shift 2
  echo "$@" > "$file"
  locked restore
  ;;
check)
  await_writer
  has_table 9>&- && [ ! -e "$state/$part.down" ] || echo table
  has_policies 9>&- && [ ! -e "$state/$part.down" ] || echo policies
  ;;
faults)
  await_writer
  for layer in table policies; do is_refused $layer || has_$layer || echo $layer; done 9>&-
  if is_refused table && { is_refused policies || [ -s $state/shared ]; }; then echo open; fi
  ;;
down)
  mkdir -p $state
  : > "$state/$part.down"
  for other in guard tunnel; do
    is_on $other || continue
    start $other
    exit
  done
  stop
  rm -rf $state
  nft delete table inet overweave 2> /dev/null || :
  for policy in "out priority $block" "out priority $allow" "in priority $block_in" "in priority $allow_in"; do
    ip xfrm policy deleteall dir $policy 2> /dev/null || :
  done
  ;;
watch)
  {
    # Not `monitor destroy tables`: an nft that also has the command `destroy` refuses that word here.
    nft monitor tables &
    # SELinux may deny this one. A node that joins by hand then waits for the loop below.
    ip -family bridge monitor neigh all-nsid &
    # Single rules and policies change without a word to these.
    ! is_on tunnel || echo
    while sleep 10; do echo; done
  } | while read -r first second rest; do ! is_news ${first:+"$first" "$second" "$rest"} || locked restore; done
  exit 1 # systemd starts it again
  ;;
esac

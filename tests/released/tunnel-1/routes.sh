# Sends an overlay through the tunnel although its hosts know each other by addresses outside of it.
#
# Rules choose the packets of the overlay's ports, and a routing table of their own leads them into the tunnel. All else
# between the hosts, ssh too, goes as before. Beside this script, routes.conf has the ports, and, while a fleet moves,
# the only addresses that go through the tunnel so far.
#
#   set     takes a new routes.conf from standard input; an empty one removes rules and routes
#   up      writes the rules and routes
#   check   fails if the kernel would send any of these packets another way
#   watch   writes them again when an address comes back: the kernel deletes routes with their source address
set -e
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C
name=overweave0 table=4789
cd "$(dirname "$0")"

settings() {
  ports='' only='' keeps=''
  . ./interface.conf
  [ ! -e routes.conf ] || . ./routes.conf
  own=${keeps:-${address%/*}}
  targets=${only:-$(sed -n 's/^AllowedIPs = //p' peers.conf | sed 's#/32,*##g' | tr '\n' ' ')}
  [ "$ports" ] || targets=''
}
rules() {
  [ "$ports" ] || return 0
  echo "iif $name"
  echo "from ${address%/*}"
  for one in $ports; do
    for end in sport dport; do echo "iif lo ipproto $(number "${one%/*}") $end ${one#*/}"; done
  done
}
number() { # A small system has no /etc/protocols.
  case $1 in tcp) echo 6 ;; *) echo 17 ;; esac
}
change_rules() { # add or delete; no error for what is so already
  # systemd-networkd deletes all rules and routes that it does not know, except the kernel's.
  sed "s/.*/rule $1 priority $table & table $table protocol kernel/" | ip -4 -force -batch - 2> /dev/null || true
}
write() {
  # Packets of the other hosts' own addresses arrive here, and the main table has them elsewhere.
  [ ! -e "/sys/class/net/$name" ] || echo 2 > "/proc/sys/net/ipv4/conf/$name/rp_filter"
  rules | change_rules add
  {
    for target in $targets; do
      echo "route replace $target dev $name src $own table $table proto kernel"
      # While the tunnel is down, nothing may leave in clear instead.
      echo "route replace unreachable $target metric 1000 table $table proto kernel"
    done
    for old in $(ip -4 route show table $table 2> /dev/null | sed 's/^unreachable //; s/ .*//' | sort -u); do
      case " $targets " in *" $old "*) continue ;; esac
      echo "route delete unreachable $old metric 1000 table $table"
      echo "route delete $old table $table"
    done
  } | ip -4 -force -batch - || true
}

settings
case $1 in
set)
  before=$(rules)
  cat > routes.conf.new
  sync routes.conf.new 2> /dev/null || true
  mv routes.conf.new routes.conf
  [ -s routes.conf ] || rm routes.conf
  settings
  [ "$before$ports" ] || exit 0
  write
  [ ! "$before" ] || echo "$before" | grep -vxF "$(rules)" | change_rules delete
  ;;
up) [ ! "$ports" ] || write ;;
check)
  first=${ports%% *}
  packet="ipproto $(number "${first%/*}") dport ${first#*/}"
  ways=$(for target in $targets; do echo "route get $target $packet"; done | ip -4 -o -batch -)
  [ ! "$ways" ] || ! echo "$ways" | grep -qv " dev $name table $table src $own "
  ;;
watch)
  ip -4 -o monitor address | {
    sh ./routes.sh up
    while read -r _; do sh ./routes.sh up || true; done
  }
  ;;
esac

# Leads the overlay into the tunnel, by rules and a routing table of their own.
#
# One rule chooses the addresses in the tunnel. If hosts know each other by addresses outside of it, more rules choose the
# packets of the overlay's ports. All else between the hosts, ssh too, goes as before. Beside this script, routes.conf has
# these ports, and, while a fleet moves, the only addresses that go through the tunnel so far.
#
#   set        takes a new routes.conf from standard input; an empty one removes the rules for ports
#   up         writes the rules and routes, before any other rule that takes their packets
#   check      fails if the kernel would send any of these packets another way, and prints that way
#   watch      writes them again when addresses, rules or routes change
#   settings   prints what is led into the tunnel, as variables for guard.sh
set -e
umask 077
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C
name=overweave0 table=4789
# A rule that is added without a priority gets the one before the first. wg-quick adds two, and cuts its host off if both
# get 0.
lowest=2
cd "$(dirname "$0")"

settings() {
  ports='' only='' keeps=''
  . ./interface.conf
  [ ! -e routes.conf ] || . ./routes.conf
  inside=${address%/*}
  own=${keeps:-$inside}
  subnet=$(echo "$address" | {
    IFS=./ read -r a b c d length
    n=$(((a << 24 | b << 16 | c << 8 | d) >> (32 - length) << (32 - length)))
    echo "$((n >> 24 & 255)).$((n >> 16 & 255)).$((n >> 8 & 255)).$((n & 255))/$length"
  })
  peers=$(sed -n 's/^AllowedIPs = //p' peers.conf 2> /dev/null | sed 's#/32,*##g' | tr '\n' ' ')
  targets=${only:-$peers}
  [ "$ports" ] || targets=''
}
has_link() { [ -e "/sys/class/net/$name" ]; }
rules() {
  ! has_link || echo "to $subnet"
  [ "$ports" ] || return 0
  echo "iif $name"
  echo "from $inside"
  for one in $ports; do
    for end in sport dport; do echo "iif lo ipproto $(number "$one") $end ${one#*/}"; done
  done
}
number() { # A small system has no /etc/protocols.
  case $1 in tcp*) echo 6 ;; *) echo 17 ;; esac
}
change_rules() { # add or delete; no error for what is so already
  # systemd-networkd deletes all rules and routes that it does not know, except the kernel's.
  sed "s/.*/rule $1 & table $table protocol kernel/" | ip -4 -force -batch - 2> /dev/null || true
}
our_rules() { ip -4 rule show table $table 2> /dev/null; }
place_rules() { # PRIORITY
  rules | sed "s/^/priority $1 /" | change_rules add
  our_rules | sed -n "/^$1:/d; s/^\([0-9]*\):.*/priority \1/p" | change_rules delete
}
write() {
  # Packets of the other hosts' own addresses arrive here, and the main table has them elsewhere.
  if [ "$ports" ] && has_link; then echo 2 > "/proc/sys/net/ipv4/conf/$name/rp_filter"; fi
  {
    ! has_link || echo "route replace $subnet dev $name src $inside table $table proto kernel"
    for target in $targets; do
      ! has_link || echo "route replace $target dev $name src $own table $table proto kernel"
      echo "route replace unreachable $target metric 1000 table $table proto kernel"
    done
  } | ip -4 -force -batch - || true
  first=$(ip -4 rule show | grep -vE "lookup (local|$table)( |\$)" | sed 's/:.*//' |
    while read -r one; do [ "$one" -le $lowest ] || echo "$one"; done | head -n 1)
  priority=$(our_rules | sed -n '1s/:.*//p')
  [ "$priority" ] && [ "${first:=32766}" -le $table ] || priority=$table
  place_rules $priority
  # Only if a rule is in the way: some programs insist on being first, too.
  if [ "${first:=32766}" -le $priority ] && has_link && [ "$(detour)" ]; then place_rules $((first - 1)); fi
}
remove_others() {
  for old in $(ip -4 route show table $table 2> /dev/null | sed 's/^[a-z]* //; s/ .*//' | sort -u); do
    case " $subnet $targets " in *" $old "*) continue ;; esac
    echo "route flush exact $old table $table"
  done | ip -4 -force -batch - || true
  our_rules | grep -o ' to [0-9./]*' | cut -c 2- | grep -vxF "$(rules)" | change_rules delete
}
lookups() { # Every peer, and every port with one of them. Rules may go by the source, too.
  for peer in $(sed -n '/^\[Peer\]/,/^AllowedIPs/s/^AllowedIPs = //p' peers.conf 2> /dev/null | sed 's#/32,*##g'); do
    printf '%s\n' "$peer" "$peer from $inside"
  done
  some=$ports
  for target in $targets; do
    for one in $some; do
      packet="ipproto $(number "$one")"
      for end in "dport ${one#*/}" "dport ${one#*/} from $own" "sport ${one#*/} from $own"; do
        echo "$target $packet $end"
      done
    done
    some=${ports%% *}
  done
}
detour() { # The first answer of the kernel that does not lead into the tunnel from the right address.
  lookups | sed 's/^/route get /' | ip -4 -o -batch - 2>&1 |
    grep -vE "^[0-9.]+ (from [0-9.]+ dev $name |dev $name (table $table )?src ($own|$inside) )" | head -n 1
}
locked() ( # COMMAND. Only the shell holds the lock: SELinux logs a denial for each `ip` that inherits its file.
  flock 9
  "$@" 9>&-
) 9> /run/overweave-routes.write
replace_routes() {
  settings
  before=$(rules)
  cat > routes.conf.new
  sync routes.conf.new 2> /dev/null || true
  mv routes.conf.new routes.conf
  [ -s routes.conf ] || rm routes.conf
  settings
  # In this order, no packet is dropped whose path changes.
  write
  sh ./guard.sh update
  remove_others
  echo "$before" | grep -vxF "$(rules)" | grep . | change_rules delete
}
restore_routes() {
  settings
  write
  remove_others
}

case $1 in
set) locked replace_routes ;;
up) locked restore_routes ;;
check)
  settings
  ! detour | grep .
  ;;
settings)
  settings
  echo "subnet='$subnet' sources='$inside $keeps' ports='$ports' targets='$(echo $targets)'"
  ;;
watch)
  ip -4 -o monitor address rule route | {
    sh ./routes.sh up || true
    while read -r _; do
      # Changes come in bursts.
      timeout 0.3 cat > /dev/null || true
      sh ./routes.sh up || true
    done
  }
  ;;
esac

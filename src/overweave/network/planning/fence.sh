# Drops the gossip of lost hosts, by two layers. Each is enough alone:
# - a chain in the table raw, where no rule of a firewall accepts a packet first. Firewalls may flush it when they reload.
# - IPsec policies that block, which no firewall touches. They need no daemon and no keys.
# Both drop only what comes in, so that the engine sees a silent peer, and no error of its own socket.
#
#   ADDRESS...          writes both layers for exactly these addresses; without any, it removes them
#   --watch ADDRESS...  writes a layer again when it has changed
PATH=$PATH:/usr/sbin:/sbin chain=OVERWEAVE-FENCE priority=7946
watches=
[ "${1-}" != --watch ] || { watches=yes; shift; }
addresses=$*

print_rules() { # TOOL
  for address in $addresses; do
    case $1/$address in
    ip6tables/*:*) from=$address/128 ;;
    iptables/*.*) from=$address/32 ;;
    *) continue ;;
    esac
    for match in 'tcp -m tcp --dport' 'tcp -m tcp --sport' 'udp -m udp --dport'; do
      echo "-A $chain -s $from -p $match 7946 -j DROP"
    done
  done
}
has_jump() { "$1" -w -t raw -C PREROUTING -j $chain > /dev/null 2>&1; }

write_chain() { # TOOL
  rules=$(print_rules "$1")
  if [ ! "$rules" ]; then
    "$1" -w -t raw -S $chain > /dev/null 2>&1 || return 0
    while "$1" -w -t raw -D PREROUTING -j $chain 2> /dev/null; do :; done
    "$1" -w -t raw -F $chain && "$1" -w -t raw -X $chain
  elif [ "$("$1" -w -t raw -S $chain 2> /dev/null | grep ^-A)" != "$rules" ] || ! has_jump "$1"; then
    jump=$(has_jump "$1" || echo "-I PREROUTING -j $chain")
    printf '%s\n' '*raw' ":$chain - [0:0]" "$rules" "$jump" COMMIT | "$1-restore" -w --noflush
  fi
}

print_selectors() {
  for address in $addresses; do
    case $address in
    *:*) ends="src $address/128 dst ::/0" ;;
    *) ends="src $address/32 dst 0.0.0.0/0" ;;
    esac
    # By number: a small system has no /etc/protocols.
    for match in '6 dport' '6 sport' '17 dport'; do echo "$ends proto $match 7946"; done
  done
}

write_policies() {
  # A kernel without IPsec has only the chain.
  found=$(ip -o xfrm policy list dir in 2> /dev/null) || return 0
  found=$(printf '%s\n' "$found" |
    sed -n "s/ tcp / 6 /; s/ udp / 17 /; s/\(port 7946\) .* action block priority $priority .*/\1/p")
  wanted=$(print_selectors)
  {
    echo "$wanted" | grep -vxF "$found" | sed -n "s/^src.*/xfrm policy update & dir in action block priority $priority/p"
    echo "$found" | grep -vxF "$wanted" | sed -n 's/^src.*/xfrm policy delete & dir in/p'
  } | ip -batch -
}

write_layers() {
  status=0
  write_policies || status=1
  write_chain iptables || status=1
  write_chain ip6tables || status=1
  return $status
}

if [ "$watches" ]; then
  {
    nft monitor tables 2> /dev/null &
    # Single rules and policies change without a word to that, and a host may lack nft.
    while echo; do sleep 10; done
  } | while read -r _; do write_layers; done
else
  write_layers
fi

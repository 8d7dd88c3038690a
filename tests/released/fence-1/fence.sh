# Drops the gossip of exactly these addresses; without any, it removes its rules. In the table raw, no rule that
# accepts a packet comes first.
PATH=$PATH:/usr/sbin:/sbin chain=OVERWEAVE-FENCE

fence() { # TOOL ADDRESS...
  tool=$1
  shift
  if [ $# = 0 ]; then
    { $tool -w -t raw -D PREROUTING -j $chain; $tool -w -t raw -F $chain; $tool -w -t raw -X $chain; } 2> /dev/null
    return 0
  fi
  {
    printf '*raw\n:%s - [0:0]\n' $chain
    for address; do
      for match in 'tcp --dport' 'tcp --sport' 'udp --dport'; do echo "-A $chain -s $address -p $match 7946 -j DROP"; done
    done
    $tool -w -t raw -C PREROUTING -j $chain 2> /dev/null || echo "-I PREROUTING -j $chain"
    echo COMMIT
  } | "$tool-restore" -w --noflush
}

# shellcheck disable=SC2046 # one word for each address
fence iptables $(printf '%s\n' "$@" | grep -v :) && fence ip6tables $(printf '%s\n' "$@" | grep :)

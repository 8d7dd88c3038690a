# Prints what decides the fate of a packet in a network namespace, without counters and without keys.
# Arguments: the namespace's path ("" for the host's own), and the most bytes to print.
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C
space=$1
[ ! "$space" ] || [ -e "$space" ] || exit 1
show() { # TITLE COMMAND…
  echo "== $1"
  shift
  if [ "$space" ]; then nsenter --net="$space" "$@"; else "$@"; fi 2> /dev/null
}
{
  show link ip -o link
  show address ip -o -4 address
  show route ip -4 route show table all | grep -v '^local \|^broadcast '
  show rule ip -4 rule
  show neighbour ip -4 neighbour show nud permanent | grep -v ' dev vxlan'
  show 'bridge port' bridge -o -d link
  show fdb bridge fdb | grep '^== \| static\| vni \| port '
  show tc tc qdisc | grep -v ' noqueue '
  show xfrm ip -o xfrm policy
  show sysctl sh -c 'cd /proc/sys/net && grep -H . ipv4/ip_forward ipv4/ip_default_ttl bridge/bridge-nf-call-iptables \
    ipv4/conf/*/forwarding ipv4/conf/*/rp_filter ipv4/conf/*/arp_ignore ipv4/conf/*/arp_filter \
    ipv4/conf/*/proxy_arp ipv4/conf/*/route_localnet ipv4/ip_local_*port* ipv4/ip_no_pmtu_disc \
    netfilter/nf_conntrack_tcp_* netfilter/nf_conntrack_udp_*' | sed 's/:/ = /'
  # To read the rules of a variant that is not in use would load its modules.
  if [ -e /sys/module/nf_tables ] || iptables -V 2> /dev/null | grep -q nf_tables; then
    show iptables iptables-nft-save
    show nft nft -s list ruleset
  fi
  [ ! -e /proc/net/ip_tables_names ] || show iptables sh -c 'iptables-legacy-save || iptables-save'
} | head -c "$2"

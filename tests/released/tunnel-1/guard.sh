# Lets the overlay's ports in by the tunnel alone.
#
# The rules are in a table of their own. What it drops, no other table lets in, and firewalld, ufw, iptables and Docker
# leave it alone when they reload. Only `nft flush ruleset` removes it, which nftables.service runs at every start and
# reload. So a program waits for that, and writes the rules again.
#
#   up INTERFACE PROTOCOL/PORT…      write the rules, and start the program that waits
#   down                             remove both
#   watch INTERFACE PROTOCOL/PORT…   what that program runs
set -eu
export PATH="$PATH:/usr/sbin:/sbin"
unit=overweave-guard

write() {
    interface=$1 tcp='' udp=''
    shift
    for port; do
        case $port in
            tcp/*) tcp="$tcp, ${port#*/}" ;;
            udp/*) udp="$udp, ${port#*/}" ;;
        esac
    done
    {
        # In one transaction, so that no packet meets half of it.
        echo 'add table inet overweave'
        echo 'delete table inet overweave'
        echo 'add table inet overweave'
        echo 'add chain inet overweave tunnel_only { type filter hook input priority -300; }'
        echo "add rule inet overweave tunnel_only iifname { \"lo\", \"$interface\" } accept"
        [ -z "$tcp" ] || echo "add rule inet overweave tunnel_only tcp dport { ${tcp#, } } counter drop"
        [ -z "$udp" ] || echo "add rule inet overweave tunnel_only udp dport { ${udp#, } } counter drop"
    } | nft -f -
}

write_if_missing() {
    nft list table inet overweave > /dev/null 2>&1 || write "$@"
}

stop() {
    # With version 1 of control groups, systemd may wait in vain for the end of a process. So they end before.
    systemctl kill $unit 2> /dev/null && sleep 0.1
    systemctl stop $unit 2> /dev/null || :
    systemctl reset-failed $unit 2> /dev/null || :
}

case $1 in
    up)
        shift
        stop
        write "$@"
        systemd-run --quiet --no-block --unit=$unit --description="Keep the overlay's ports closed" \
            --property=Restart=always --property=RestartSec=1 --property=TimeoutStopSec=1 \
            /bin/sh "$(readlink -f "$0")" watch "$@"
        ;;
    down)
        stop
        nft delete table inet overweave 2> /dev/null || :
        ;;
    watch)
        shift
        # Not `monitor destroy tables`: an nft that also has the command `destroy` refuses that word here.
        nft monitor tables | {
            write_if_missing "$@"
            while read -r _; do write_if_missing "$@"; done
        }
        exit 1 # systemd starts it again
        ;;
esac

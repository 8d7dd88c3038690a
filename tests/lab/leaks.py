"""Flushes the firewall of host2, routes it past its tunnel, and captures what leaves by its eth0."""

from __future__ import annotations

import re

from tests.lab.overlays import loop_over_overlays

from overweave.lab.waiting import wait_for

FOLDER = "/etc/overweave/tunnel"
TUNNEL = "overweave-tunnel"

# It holds the locks of the two programs that would repair it, so the moment before they do that lasts.
LEAK_SCRIPT = """\
peer={peer} router={router} inner={inner}
ip route replace default via $router
rm -f /tmp/captured
tcpdump -l --immediate-mode -nni eth0 -Q out "port 4789 or port 7946 or port 2377 or udp port 9" \
    > /tmp/captured 2>&1 &
capture=$!
until grep -qs listening /tmp/captured; do sleep 0.05; done
(
  flock 8
  flock 9
  nft flush ruleset
  # A VPN's default route. It leads to another lab host, which is all the outside that there is.
  ip route replace default via $router table 52
  ip rule add pref 7 lookup 52
  docker exec {container} ping -c 2 -i 0.2 -W 1 $inner || :
  ({list_neighbours}) > /tmp/neighbours || :
  timeout 0.5 bash -c ": > /dev/tcp/$peer/7946" || :
  # The capture has all that was before this packet.
  bash -c "echo > /dev/udp/$router/9"
  until grep -q "\\.9: UDP" /tmp/captured; do sleep 0.05; done
  kill $capture
  while ip rule delete pref 7; do :; done
  ip route flush table 52 || :
  ip route delete default
) 8> /run/overweave-routes.write 9> {lock} > /dev/null 2>&1
cat /tmp/captured /tmp/neighbours
"""


def get_advertised_address(bed, name):
    """Return the address by which the overlay knows a host."""
    return bed.do(name, f". {FOLDER}/interface.conf; echo ${{keeps:-${{address%/*}}}}").strip()


def get_anchor_name(name):
    return f"overweave-anchor-overweave-{name}"


def get_anchor_address(bed, name):
    form = "{{.NetworkSettings.Networks.overweave.IPAddress}}"
    return bed.do(name, f"docker inspect -f '{form}' {get_anchor_name(name)}").strip()


def make_ping_command(bed):
    """Return a command that waits until host2's container reaches host1's."""
    once = f"docker exec {get_anchor_name('host2')} ping -c 1 -W 1 {get_anchor_address(bed, 'host1')}"
    return f"timeout 90 sh -c 'until {once}; do sleep 0.1; done'"


def capture_leaked_packets(bed, *, guarded=True):
    """Break host2, repair it, and return the overlay packets that left it unencrypted in between."""
    inner = get_anchor_address(bed, "host1")
    script = LEAK_SCRIPT.format(
        peer=get_advertised_address(bed, "host1"),
        router=bed.lab.host("host3").address,
        inner=inner,
        list_neighbours=loop_over_overlays("nsenter --net=$space ip neighbour"),
        container=get_anchor_name("host2"),
        lock="/run/overweave-guard/lock" if guarded else "/dev/null",
    )
    captured = ""
    # Nothing but a restart of the engine would bring its rules back after a flush.
    bed.do("host2", "iptables-save > /tmp/rules")

    def sent():
        """An engine that the last break has cut off may drop its neighbour entries late, and then sends
        no VXLAN at all."""
        nonlocal captured
        if not guarded:
            bed.do("host2", f"sh {FOLDER}/guard.sh down")
        captured += (now := bed.do("host2", script))
        bed.do("host2", f"iptables-restore < /tmp/rules; systemctl reload {TUNNEL}; {make_ping_command(bed)}")
        return f"{inner} dev vxlan0 lladdr" in now

    wait_for(sent, 120, "host2 knows host1's container while it is broken")
    return re.findall(r"(?m)^.* > [\d.]+\.(?:4789|7946|2377): .*|^.*\.(?:7946|2377) > .*", captured)

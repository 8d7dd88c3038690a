"""The step that changes Overweave's rules in a host's firewall."""

from __future__ import annotations

from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.remote.facts.openings import IN, OUT, RELAY, TUNNEL_IN, TUNNEL_OUT, Openings
from overweave.remote.facts.tunnel import INTERFACE
from overweave.remote.firewall.opening import numbers, transition
from overweave.remote.firewall.remedy import listed
from overweave.remote.undo import UndoRecord

from .base import some
from .files import FileStep

_THROUGH_TUNNEL = {TUNNEL_IN: "all from", TUNNEL_OUT: "all into", RELAY: "what it relays in"}


@frozen
class ChangeFirewall(FileStep):
    """Replace the ``former`` rules by the ``wanted`` ones. Either may be empty."""

    former: Openings
    wanted: Openings

    def __str__(self) -> str:
        wanted = self.wanted
        names = {
            "nftables" if place.kind == "nft" else place.kind for place, _ in (wanted or self.former).places
        }
        firewalls = " and ".join(sorted({name.partition("-")[0] for name in names}))
        if not wanted:
            return f"remove Overweave's rules from {firewalls}"
        traffic, peers = {its for _, its in wanted.places}, some(listed(wanted.peers)) or "no host"
        parts = [
            f"{', '.join(' '.join(one).strip() for one in numbers(ports).items())} {side} {peers}"
            for its, ports, side in ((IN, wanted.ports, "from"), (OUT, wanted.peer_ports, "to"))
            if its in traffic
        ]
        parts += [f"{words} {INTERFACE}" for its, words in _THROUGH_TUNNEL.items() if its in traffic]
        only = "" if self.former | wanted == wanted else "only "
        return f"let {firewalls} pass {only}{'; '.join(parts)}"

    def change(self) -> Change:
        # By standard input: the rules for hundreds of hosts are too large for a command line.
        return change_script('eval "$(cat)"', stdin=transition(self.former, self.wanted).encode())

    def undo(self) -> UndoRecord:
        # An engine needs the ports to leave its swarm.
        return UndoRecord("last", transition(self.wanted, self.former))

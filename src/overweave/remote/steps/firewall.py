"""The step that changes Overweave's rules in a host's firewall."""

from __future__ import annotations

from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.remote.facts.installed.openings import IN, OUT, RELAY, TUNNEL_IN, TUNNEL_OUT, Openings
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.firewall.opening import join_ports_by_protocol, render_transition_script
from overweave.remote.firewall.remedy import summarize_addresses
from overweave.remote.undo import UndoRecord

from .base import abbreviate_names
from .files import FileStep
from .remedy import Phase, Remedy

_TUNNEL_TRAFFIC_PHRASES = {TUNNEL_IN: "all from", TUNNEL_OUT: "all into", RELAY: "what it relays in"}


@frozen
class ChangeFirewall(FileStep):
    """Replace Overweave's rules in a host's firewall.

    - ``former``: the traffic that the present rules allow; empty if there are none yet.
    - ``wanted``: the traffic to allow afterwards; empty to remove the rules.
    """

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
        traffic, peers = (
            {its for _, its in wanted.places},
            abbreviate_names(summarize_addresses(wanted.peers)) or "no host",
        )
        parts = [
            f"{', '.join(' '.join(one).strip() for one in join_ports_by_protocol(ports).items())} {side} "
            f"{peers}"
            for its, ports, side in ((IN, wanted.ports, "from"), (OUT, wanted.peer_ports, "to"))
            if its in traffic
        ]
        parts += [f"{words} {INTERFACE}" for its, words in _TUNNEL_TRAFFIC_PHRASES.items() if its in traffic]
        only = "" if self.former | wanted == wanted else "only "
        return f"let {firewalls} pass {only}{'; '.join(parts)}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.FIREWALL, self.host)

    def change(self) -> Change:
        """Return the command that replaces Overweave's former firewall rules with the wanted rules."""
        # By standard input: the rules for hundreds of hosts are too large for a command line.
        return change_script(
            'eval "$(cat)"', stdin=render_transition_script(self.former, self.wanted).encode()
        )

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores the former firewall rules, after all other rollbacks."""
        # An engine needs the ports to leave its swarm.
        return UndoRecord("last", render_transition_script(self.wanted, self.former))

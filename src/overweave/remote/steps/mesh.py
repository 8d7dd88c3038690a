"""Steps on what the hosts of a tunnel know of each other: peers, routes and keys."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import field, replace

from overweave.core.command import Result, change_script, query
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.render import script
from overweave.remote.facts.tunnel import (
    FOLDER,
    INTERFACE,
    PEERS,
    PRIVATE_KEY,
    ROUTER,
    SCRIPT,
    UNIT,
    parse_key,
)
from overweave.remote.facts.tunnel_files import Entry, Routes
from overweave.remote.undo import ASIDE, UndoRecord, write_back

from .base import MeshStep, some
from .context import StepContext
from .tunnel import RELOAD_TUNNEL

ROUTE = """\
sh "$1" set && sh "$1" check && exit
echo "the kernel does not follow the routes into the tunnel: see 'ip rule'; iproute2 must be 4.17 or later"
exit 1
"""
HANDSHAKE_SECONDS = 12
"""If two hosts begin in the same moment, both may fail, and WireGuard tries again after 5 s."""
_OLD_KEY = (
    f'[ "$(cat {PRIVATE_KEY}{ASIDE} 2> /dev/null | wg pubkey 2> /dev/null)" != {{}} ] || '
    f"mv {PRIVATE_KEY}{ASIDE} {PRIVATE_KEY}\n"
)
_NO_SPARE_KEYS = f"rm -f {PRIVATE_KEY}{ASIDE} {PRIVATE_KEY}.next\n"


@frozen
class ConnectTunnel(MeshStep):
    """Give every host the public keys and the addresses of the others, and wait until all have answered.

    ``entries`` has the other hosts that each one knows, without the keys that are still to be made.
    ``previous`` is the text that says so on each host now. ``relayed``: how the hosts are connected that
    don't reach each other, in words.
    """

    entries: Mapping[str, tuple[Entry, ...]] = field(repr=False)
    previous: Mapping[str, str] = field(repr=False)
    relayed: tuple[str, ...] = ()

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(self.entries)

    def __str__(self) -> str:
        relayed = f"; {some(self.relayed)}" if self.relayed else ""
        return f"connect the tunnels of {len(self.entries)} hosts{relayed}"

    def run(self, context: StepContext) -> None:
        """Raises an `OverweaveError` for each host that gets no answer from some of the others."""

        def ask_for_key(host: str) -> str:
            (answer,) = context.writers[host].ask(query("wg", "show", INTERFACE, "public-key"))
            return _public_key(host, answer)

        keys = context.each(self.entries, ask_for_key)
        known = {
            host: [replace(entry, key=entry.key or keys[entry.host]) for entry in entries]
            for host, entries in self.entries.items()
        }

        def meet(host: str) -> None:
            text = "".join(entry.text() for entry in known[host])
            context.do(host, change_script('sh "$@"', SCRIPT, "meet", stdin=text.encode()))

        def call(host: str) -> None:
            done = context.do(host, change_script('sh "$@"', SCRIPT, "call", str(HANDSHAKE_SECONDS)))
            left = set(done.stdout.split())
            if lost := [entry for entry in known[host] if entry.key in left]:
                ends = ", ".join(f"{entry.host} ({entry.endpoint})" for entry in lost)
                raise OverweaveError(
                    f"no answer through the tunnel from {ends}",
                    host=host,
                    hint="let firewalls between them pass UDP to these ports, in both directions",
                )

        # Whoever is called must know the caller, or it does not answer.
        context.each(self.entries, meet)
        context.each(self.entries, call)

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        # A new tunnel goes with all that it knows.
        known = self.previous.get(host)
        return (UndoRecord("last", write_back({PEERS: known}) + RELOAD_TUNNEL),) if known else ()


@frozen
class RouteOverlay(MeshStep):
    """Send the packets of some hosts' overlay through the tunnel, or past it. Both ends of a pair change at
    once, because a kernel may drop what arrives by another path than its answer would take.

    ``moving`` are the hosts whose turn it is. ``inside`` has the addresses of those that are in the tunnel
    afterwards, with all their pairs. ``previous`` is what each host that takes part had before the plan.
    """

    moving: tuple[str, ...]
    ports: tuple[str, ...]
    inside: Mapping[str, str] = field(repr=False)
    previous: Mapping[str, Routes] = field(repr=False)

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(self.previous)

    def routes_of(self, host: str) -> Routes:
        if host in self.inside:
            return Routes(self.ports)
        return Routes(self.ports, tuple(self.inside.values())) if self.inside else Routes()

    def __str__(self) -> str:
        path = "through" if self.moving[0] in self.inside else "past"
        return f"send the overlay of {some(self.moving)} {path} the tunnel"

    def run(self, context: StepContext) -> None:
        def route(host: str) -> None:
            context.do(host, change_script(ROUTE, ROUTER, stdin=self.routes_of(host).text().encode()))

        context.each(self.hosts, route)

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        text = shlex.quote(self.previous[host].text())
        return (UndoRecord("last", f"[ ! -e {ROUTER} ] || printf %s {text} | sh {ROUTER} set\n"),)


@frozen
class ReplaceTunnelKeys(MeshStep):
    """Let each host make a new key, and change to it together with its peers, one host after the other.
    ``keys`` are the public ones of now, and ``previous`` the text that names the peers on each host."""

    keys: Mapping[str, str]
    previous: Mapping[str, str] = field(repr=False)

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(self.keys)

    def __str__(self) -> str:
        return f"replace the tunnel's keys of {some(self.keys)}, host by host"

    def run(self, context: StepContext) -> None:
        def do(at: str, *words: str) -> Result:
            return context.do(at, change_script(script("tunnel-key.sh"), FOLDER, *words))

        def replace_key(host: str, old: str) -> None:
            context.progress(host, "a new key for the tunnel")
            new = _public_key(host, do(host, "make"))
            peers = [peer for peer, known in self.previous.items() if old in known]
            context.each(peers, lambda peer: do(peer, "expect", old, new))
            do(host, "use")
            context.each(peers, lambda peer: do(peer, "keep", old, new))

        for host, key in self.keys.items():
            replace_key(host, key)

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        restore = _OLD_KEY.format(shlex.quote(self.keys[host])) + write_back({PEERS: self.previous[host]})
        on_commit = UndoRecord("settle", _NO_SPARE_KEYS)
        return UndoRecord("last", restore + _NO_SPARE_KEYS + RELOAD_TUNNEL), on_commit


def _public_key(host: str, answer: Result) -> str:
    try:
        return parse_key(answer.stdout)
    except ValueError:
        hint = f"see `journalctl -u {UNIT}` on the host"
        raise OverweaveError(f"{INTERFACE} has no public key", host=host, hint=hint) from None

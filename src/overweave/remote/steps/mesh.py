"""Steps on what the hosts of a tunnel know of each other: peers, routes and keys."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import field, replace

from overweave.core.command import CommandResult, change_script, query
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.protocols import Activity
from overweave.core.render import read_bundled_script
from overweave.remote.facts.installed.tunnel import (
    FOLDER,
    INTERFACE,
    PEERS,
    PRIVATE_KEY,
    ROUTES_SCRIPT,
    SCRIPT,
    UNIT,
    parse_public_key,
)
from overweave.remote.facts.installed.tunnel_files import PeerEntry, RoutesConfig
from overweave.remote.undo import ASIDE_SUFFIX, UndoRecord, render_rewrite_files

from .base import MeshStep, abbreviate_names
from .context import StepContext
from .tunnel import RELOAD_TUNNEL

SET_ROUTES_SCRIPT = """\
sh "$1" set && sh "$1" check && exit
echo "the kernel does not follow the routes into the tunnel: see 'ip rule'; iproute2 must be 4.17 or later"
exit 1
"""
HANDSHAKE_SECONDS = 12
"""If two hosts begin in the same moment, both may fail, and WireGuard tries again after 5 s."""
_RESTORE_OLD_KEY = (
    f'[ "$(cat {PRIVATE_KEY}{ASIDE_SUFFIX} 2> /dev/null | wg pubkey 2> /dev/null)" != {{}} ] || '
    f"mv {PRIVATE_KEY}{ASIDE_SUFFIX} {PRIVATE_KEY}\n"
)
_REMOVE_SPARE_KEYS = f"rm -f {PRIVATE_KEY}{ASIDE_SUFFIX} {PRIVATE_KEY}.next\n"


@frozen
class ConnectTunnel(MeshStep):
    """Configure every host's WireGuard peers, and wait until all have completed a handshake.

    - ``entries``: each host's peers, without the public keys that are still to be generated.
    - ``previous``: the present text of each host's peers.conf.
    - ``relayed``: descriptions of how hosts that don't reach each other directly are connected.
    """

    entries: Mapping[str, tuple[PeerEntry, ...]] = field(repr=False)
    previous: Mapping[str, str] = field(repr=False)
    relayed: tuple[str, ...] = ()
    is_announced = True

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts whose WireGuard peers this step configures."""
        return tuple(self.entries)

    def __str__(self) -> str:
        relayed = f"; {abbreviate_names(self.relayed)}" if self.relayed else ""
        return f"connect the tunnels of {len(self.entries)} hosts{relayed}"

    def run(self, context: StepContext) -> None:
        """Collect the public keys, configure each host's peers, and wait for the handshakes.

        Raises an `OverweaveError` for each host that gets no answer from some of the others.
        """

        def fetch_public_key(host: str) -> str:
            (answer,) = context.writers[host].ask(query("wg", "show", INTERFACE, "public-key"))
            return _require_public_key(host, answer)

        keys = context.each(self.entries, fetch_public_key)
        peers_by_host = {
            host: [replace(entry, key=entry.key or keys[entry.host]) for entry in entries]
            for host, entries in self.entries.items()
        }

        def configure_peers(host: str) -> None:
            text = "".join(entry.text() for entry in peers_by_host[host])
            context.do(host, change_script('sh "$@"', SCRIPT, "meet", stdin=text.encode()))

        def await_handshakes(host: str) -> None:
            result = context.do(host, change_script('sh "$@"', SCRIPT, "call", str(HANDSHAKE_SECONDS)))
            silent_keys = set(result.stdout.split())
            if silent_peers := [entry for entry in peers_by_host[host] if entry.key in silent_keys]:
                peer_list = ", ".join(f"{entry.host} ({entry.endpoint})" for entry in silent_peers)
                raise OverweaveError(
                    f"no answer through the tunnel from {peer_list}",
                    host=host,
                    hint="let firewalls between them pass UDP to these ports, in both directions",
                )

        # Whoever is called must know the caller, or it does not answer.
        context.each(self.entries, configure_peers)
        context.each(self.entries, await_handshakes)

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        """Return the rollback script that restores a host's previous WireGuard peers; none if it had no
        peers."""
        # A new tunnel goes with all that it knows.
        previous_peers = self.previous.get(host)
        return (
            (UndoRecord("last", render_rewrite_files({PEERS: previous_peers}) + RELOAD_TUNNEL),)
            if previous_peers
            else ()
        )


@frozen
class RouteOverlay(MeshStep):
    """Route some hosts' overlay traffic into the WireGuard tunnel, or out of it again.

    Both ends of each connection switch in the same step, because reverse path filtering may drop
    asymmetrically routed packets.

    - ``moving``: the hosts that this step switches.
    - ``ports``: the ports whose traffic goes through the tunnel, as in ``udp/4789``.
    - ``inside``: by name, the addresses of the hosts that tunnel to all their peers after this step. The
      remaining hosts tunnel only to these addresses.
    - ``previous``: each participating host's routes from before the plan, for a rollback.
    """

    moving: tuple[str, ...]
    ports: tuple[str, ...]
    inside: Mapping[str, str] = field(repr=False)
    previous: Mapping[str, RoutesConfig] = field(repr=False)

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts whose routes into the tunnel this step sets."""
        return tuple(self.previous)

    def compute_routes(self, host: str) -> RoutesConfig:
        """Return the tunnel routes that a host has after this step."""
        if host in self.inside:
            return RoutesConfig(self.ports)
        return RoutesConfig(self.ports, tuple(self.inside.values())) if self.inside else RoutesConfig()

    def __str__(self) -> str:
        path = "through" if self.moving[0] in self.inside else "past"
        return f"send the overlay of {abbreviate_names(self.moving)} {path} the tunnel"

    def run(self, context: StepContext) -> None:
        """Set and verify the routes into the WireGuard tunnel on all participating hosts in parallel."""

        def apply_routes(host: str) -> None:
            context.do(
                host,
                change_script(
                    SET_ROUTES_SCRIPT, ROUTES_SCRIPT, stdin=self.compute_routes(host).text().encode()
                ),
            )

        context.each(self.hosts, apply_routes)

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        """Return the rollback script that restores a host's previous routes into the tunnel."""
        text = shlex.quote(self.previous[host].text())
        return (
            UndoRecord("last", f"[ ! -e {ROUTES_SCRIPT} ] || printf %s {text} | sh {ROUTES_SCRIPT} set\n"),
        )


@frozen
class ReplaceTunnelKeys(MeshStep):
    """Rotate the WireGuard keys: each host in turn generates a key and switches to it together with its
    peers.

    - ``keys``: the current public keys, by host.
    - ``previous``: the present text of each host's peers.conf.
    """

    keys: Mapping[str, str]
    previous: Mapping[str, str] = field(repr=False)
    is_announced = True

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts that get a new WireGuard key."""
        return tuple(self.keys)

    def __str__(self) -> str:
        return f"replace the tunnel's keys of {abbreviate_names(self.keys)}, host by host"

    def run(self, context: StepContext) -> None:
        def run_key_script(target_host: str, *arguments: str) -> CommandResult:
            """Run one action of tunnel-key.sh, which rotates WireGuard keys, on a host."""
            return context.do(
                target_host,
                change_script(read_bundled_script("remote/steps/tunnel-key.sh"), FOLDER, *arguments),
            )

        def replace_key(host: str, old_key: str) -> None:
            """Generate a new WireGuard key on one host, prepare its peers for it, and switch the host and the
            peers over."""
            context.progress(host, Activity("a new key for the tunnel"))
            new_key = _require_public_key(host, run_key_script(host, "make"))
            peers = [peer for peer, peers_text in self.previous.items() if old_key in peers_text]
            context.each(peers, lambda peer: run_key_script(peer, "expect", old_key, new_key))
            run_key_script(host, "use")
            context.each(peers, lambda peer: run_key_script(peer, "keep", old_key, new_key))

        for host, key in self.keys.items():
            replace_key(host, key)

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        """Return the rollback script that restores a host's old WireGuard key and peers, and the script that
        deletes the spare keys on commit."""
        restore = _RESTORE_OLD_KEY.format(shlex.quote(self.keys[host])) + render_rewrite_files(
            {PEERS: self.previous[host]}
        )
        on_commit = UndoRecord("settle", _REMOVE_SPARE_KEYS)
        return UndoRecord("last", restore + _REMOVE_SPARE_KEYS + RELOAD_TUNNEL), on_commit


def _require_public_key(host: str, answer: CommandResult) -> str:
    """Return the WireGuard public key in a command's output, or raise `OverweaveError` for the host."""
    try:
        return parse_public_key(answer.stdout)
    except ValueError:
        hint = f"see `journalctl -u {UNIT}` on the host"
        raise OverweaveError(f"{INTERFACE} has no public key", host=host, hint=hint) from None

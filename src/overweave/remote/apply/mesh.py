"""Changes what the hosts of a tunnel know of each other: peers, routes and keys."""

from __future__ import annotations

from dataclasses import replace
from typing import assert_never

from overweave.core.command import Result, change_script, query
from overweave.core.errors import OverweaveError
from overweave.core.parallel import each
from overweave.core.render import script
from overweave.remote.facts.tunnel import FOLDER, INTERFACE, ROUTER, SCRIPT, UNIT, parse_key
from overweave.remote.steps.tunnel import ConnectTunnel, MeshStep, ReplaceTunnelKeys, RouteOverlay

from .world import World

ROUTE = """\
sh "$1" set && sh "$1" check && exit
echo "the kernel does not follow the routes into the tunnel: see 'ip rule'; iproute2 must be 4.17 or later"
exit 1
"""
HANDSHAKE_SECONDS = 12
"""If two hosts begin in the same moment, both may fail, and WireGuard tries again after 5 s."""


def change_mesh(step: MeshStep, world: World) -> None:
    match step:
        case ConnectTunnel():
            _connect(step, world)
        case RouteOverlay():
            _route(step, world)
        case ReplaceTunnelKeys():
            for host in step.hosts:
                _replace_key(host, step, world)
        case _:
            assert_never(step)


def _connect(step: ConnectTunnel, world: World) -> None:
    """Raises an `OverweaveError` for each host that gets no answer from some of the others."""

    def ask_for_key(host: str) -> str:
        (answer,) = world.writers[host].ask(query("wg", "show", INTERFACE, "public-key"))
        return _public_key(host, answer)

    keys = each(step.entries, ask_for_key, cancel=world.cancel).all()
    known = {
        host: [replace(entry, key=entry.key or keys[entry.host]) for entry in entries]
        for host, entries in step.entries.items()
    }

    def meet(host: str) -> None:
        text = "".join(entry.text() for entry in known[host])
        world.writers[host].do(change_script('sh "$@"', SCRIPT, "meet", stdin=text.encode()))

    def call(host: str) -> None:
        done = world.writers[host].do(change_script('sh "$@"', SCRIPT, "call", str(HANDSHAKE_SECONDS)))
        left = set(done.stdout.split())
        if lost := [entry for entry in known[host] if entry.key in left]:
            ends = ", ".join(f"{entry.host} ({entry.endpoint})" for entry in lost)
            raise OverweaveError(
                f"no answer through the tunnel from {ends}",
                host=host,
                hint="let firewalls between them pass UDP to these ports, in both directions",
            )

    # Whoever is called must know the caller, or it does not answer.
    each(step.entries, meet, cancel=world.cancel).all()
    each(step.entries, call, cancel=world.cancel).all()


def _route(step: RouteOverlay, world: World) -> None:
    def route(host: str) -> None:
        world.writers[host].do(change_script(ROUTE, ROUTER, stdin=step.routes_of(host).text().encode()))

    each(step.hosts, route, cancel=world.cancel).all()


def _replace_key(host: str, step: ReplaceTunnelKeys, world: World) -> None:
    def do(at: str, *words: str) -> Result:
        return world.writers[at].do(change_script(script("tunnel-key.sh"), FOLDER, *words))

    world.progress(host, "a new key for the tunnel")
    old, new = step.keys[host], _public_key(host, do(host, "make"))
    peers = [peer for peer, known in step.previous.items() if old in known]
    each(peers, lambda peer: do(peer, "expect", old, new), cancel=world.cancel).all()
    do(host, "use")
    each(peers, lambda peer: do(peer, "keep", old, new), cancel=world.cancel).all()


def _public_key(host: str, answer: Result) -> str:
    try:
        return parse_key(answer.stdout)
    except ValueError:
        hint = f"see `journalctl -u {UNIT}` on the host"
        raise OverweaveError(f"{INTERFACE} has no public key", host=host, hint=hint) from None

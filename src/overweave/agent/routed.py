"""The agent of a routed network. It sets the data path up, and serves the names of all hosts' containers.

Packets and outside names work without it. One thread talks to peers and answers questions, one follows the
engine, one keeps the data path, and one enforces the policy. SIGHUP makes it read the policy again.
"""

from __future__ import annotations

import errno
import hashlib
import os
import queue
import signal
import socket
import sys
import threading
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from .loop import Loop
from .policy import POLICY_FILE, Policy, read_policy
from .policy_enforcer import Enforcer, View, close_gate, is_enforced
from .routed_config import DNS_PORT, NAMES_TABLE, PEER_PORT, POLICY_TABLE, Config, Member, parse_config
from .routed_containers import Follower
from .routed_divert import is_installed, parts_of, servers
from .routed_dns import Resolver
from .routed_keeper import Keeper
from .routed_names import Container, announcement, parse_containers, records_of
from .routed_path import converge, gaps
from .routed_peers import Publisher, Subscription
from .service import end_with_any_thread, kept_socket, notify, read_key

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")
WARM_UP_SECONDS = 2.0
"""After a start, questions wait until all peers are heard, or for so long. An engine waits for 4 s."""
TICK_SECONDS, PEERS_FOR_A_KEEPALIVE = 5.0, 20


class Agent:
    def __init__(self, config: Config, key: bytes) -> None:
        self._config, self._key, self._loop = config, key, Loop()
        # Other threads read these, so they are replaced, and never changed.
        self._records: dict[int, dict[bytes, list[tuple[int, bytes]]]] = {}
        self._parts: dict[int, set[bytes]] = {}
        self._containers: dict[int, list[Container]] = {}
        self._read_policy()
        self._warm = False
        idle = 1 + len(config.peers) // PEERS_FOR_A_KEEPALIVE
        self._subscriptions = {
            peer.number: Subscription(
                self._loop, key, config.number, peer, PEER_PORT, idle, partial(self._hear, peer)
            )
            for peer in config.peers
        }
        self._keeper = Keeper(config, self._all_parts, self._state)
        self._enforcer = Enforcer(self._view, self._keeper.wake)
        self._sockets: list[socket.socket] = []

    def run(self) -> None:
        """Raises `OSError` if the data path can't be set up, or a port is taken."""
        config, loop = self._config, self._loop
        close_gate(self._policy[1])
        self._keeper.restore()
        for address in servers(config):
            for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                if sock := _opened(address, DNS_PORT, partial(kept_socket, address, DNS_PORT, kind)):
                    self._sockets.append(sock)
        publisher = _opened(
            config.own.address,
            PEER_PORT,
            partial(Publisher, loop, self._key, config.own, PEER_PORT, self._greet),
        )
        assert publisher
        lists: queue.SimpleQueue[list[Container]] = queue.SimpleQueue()
        woken, waker = socket.socketpair()

        def from_engine(containers: list[Container]) -> None:
            lists.put(containers)
            waker.send(b"!")

        def publish() -> None:
            containers = self._containers.get(config.number)
            for news in woken.recv(4096):
                if news == signal.SIGHUP:
                    self._read_policy()
                else:
                    containers = lists.get()
            if containers is not None:
                publisher.publish(announcement(containers, self._policy[1].terms))
                self._learn(config.number, containers)

        loop.on_readable(woken, publish)
        signal.signal(signal.SIGHUP, lambda number, _: waker.send(bytes([number])))
        for work in (self._keeper.run, self._enforcer.run, Follower(config.network, from_engine).run):
            threading.Thread(target=work, daemon=True).start()
        for subscription in self._subscriptions.values():
            subscription.connect()
        loop.after(WARM_UP_SECONDS, self._begin)
        notify("READY=1")
        self._tick()
        loop.run()

    def _tick(self) -> None:
        notify("WATCHDOG=1")
        self._wake()
        self._loop.after(TICK_SECONDS, self._tick)

    def _begin(self) -> None:
        if not self._warm:
            self._warm = True
            resolver = Resolver(self._loop, self._look_up)
            for sock in self._sockets:
                resolver.serve(sock)
            self._wake()

    def _wake(self) -> None:
        self._enforcer.wake()
        self._keeper.wake()

    def _read_policy(self) -> None:
        text, rules = read_policy()
        self._policy = hashlib.sha256(text).hexdigest(), Policy(rules, self._config)

    def _view(self) -> View | None:
        containers = self._containers
        return View(*self._policy, containers) if self._warm and self._config.number in containers else None

    def _greet(self, number: int) -> bool:
        if subscription := self._subscriptions.get(number):
            subscription.connect()
        return bool(subscription)

    def _hear(self, peer: Member, body: bytes | None) -> None:
        if body is not None:
            self._learn(peer.number, parse_containers(body, self._config.slices(peer.number)))
        elif peer.number in self._containers:
            self._learn(peer.number, None)

    def _learn(self, number: int, containers: list[Container] | None) -> None:
        """None: its host is not heard any more."""
        heard = {**self._containers, number: containers}
        self._containers = {key: its for key, its in heard.items() if its is not None}
        records = records_of(containers or (), self._config.network)
        self._records = {**self._records, number: records}
        self._parts = {**self._parts, number: parts_of(records)}
        if len(self._records) == len(self._config.members):
            self._begin()
        self._wake()

    def _look_up(self, name: bytes) -> list[tuple[int, bytes]]:
        return [record for of_host in self._records.values() for record in of_host.get(name, ())]

    def _all_parts(self) -> set[bytes] | None:
        return set().union(*self._parts.values()) if self._warm else None

    def _state(self) -> dict[str, object]:
        unheard = {number: one.problem for number, one in self._subscriptions.items() if one.problem}
        return {"unheard": unheard, "policy": self._enforcer.in_force}


def _opened(address: str, port: int, open_it: Callable[[], T]) -> T | None:
    """None for the loopback address of a host without IPv6."""
    try:
        return open_it()
    except OSError as e:
        if address == "::1" and e.errno != errno.EADDRINUSE:
            return None
        raise OSError(f"can't listen at {address}, port {port}: {e.strerror}") from e


def main(config_path: str, key_path: str, verb: str = "serve") -> int:
    """``check`` prints what differs from the settings, ``gate`` closes all containers if there is a policy
    that is not enforced yet, and ``down`` removes the data path."""
    os.environ.update(PATH=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin:/usr/bin:/bin", LC_ALL="C")
    try:
        if verb == "down":
            failed = [line for line in converge(None) if not line.startswith("corrected")]
            print(*failed, sep="\n")
            return len(failed)
        with open(config_path, "rb") as file:
            config = parse_config(file.read())
        if verb == "check":
            print(*(gap.what for gap in gaps(config)), sep="\n")
            print("" if is_installed() else f"the table {NAMES_TABLE} of nftables is missing")
            if os.path.exists(POLICY_FILE) and not is_enforced():
                print(f"the tables {POLICY_TABLE} of nftables are missing, so the policy does not hold")
            return 0
        if verb == "gate":
            close_gate(Policy(read_policy()[1], config))
            return 0
        end_with_any_thread()
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        Agent(config, read_key(key_path)).run()
    except (OSError, ValueError) as e:
        print(e)
    return 1

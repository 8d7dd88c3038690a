"""The agent of a routed network. It sets the data path up, and serves the names of all hosts' containers.

Packets, local names and outside names work without it. One thread talks to peers and answers queries, one
follows the engine, one keeps the data path, and one enforces the policy. A second process enters the
containers' namespaces (`routed_helper`). SIGHUP makes the agent read the policy again.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import queue
import signal
import socket
import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING

from .dns_server import Threads
from .fleet_keys import KeyFiles
from .loop import Loop
from .policy import POLICY_FILE, Policy, read_policy
from .policy_digests import TermDigests
from .policy_enforcer import Enforcer, View, close_gate, is_enforced
from .routed_config import NAMES_TABLE, PEER_PORT, POLICY_TABLE, Config, Member, parse_config
from .routed_containers import Follower, LocalState
from .routed_divert import is_installed, parts_of
from .routed_dns import ContainerResolver
from .routed_errors import RUN_FOLDER, clear_error, report_error
from .routed_helper import Helper, receive_message
from .routed_host_dns import HostResolver
from .routed_keeper import Keeper
from .routed_names import Container, Directory, Zone, encode_containers, parse_containers
from .routed_namespaces import STORE_NAME
from .routed_path import converge, gaps
from .routed_peers import Publisher, Subscription
from .routed_run_files import saved
from .routed_saved_lists import confirm_list, create_folder, load_list, save_list
from .service import end_with_any_thread, notify

if TYPE_CHECKING:
    from collections.abc import Callable

WARM_UP_SECONDS, UPGRADE_WARM_UP_SECONDS = 2.0, 8.0
"""After a start, queries and the policy wait until each peer's list is known, or for so long. In an upgrade
from format 1 there are no saved lists, and the peers restart at the same time. glibc waits for 10 s."""
TICK_SECONDS, WATCHDOG_SECONDS, PEERS_FOR_A_KEEPALIVE = 5.0, 0.5, 20
DRAIN_SECONDS = 1.0
"""So long, an agent that stops goes on with the TCP clients that it has accepted."""
HAS_SERVED, STABLE_SECONDS = f"{RUN_FOLDER}/served", 1.0
"""An agent creates this file when it has run for so long. After one that has not, the unit closes the
containers' sockets: in a crash loop, queries would wait in them for ever."""


class Agent:
    def __init__(self, config: Config, key_files: KeyFiles) -> None:
        """Raises `OSError` if a port is taken."""
        self._helper = Helper(config)
        self._config, self._loop = config, Loop()
        self._read_keys, self._keys = key_files.read, key_files.read()
        self._calls: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        self._woken, self._waker = socket.socketpair()
        # Other threads read these, so they are replaced, and never changed.
        self._parts: dict[int, set[bytes]] = {}
        self._containers: dict[int, list[Container]] = {}
        self._lists: dict[Member, bytes] = {}
        self._view_lock = threading.Lock()
        self._use_policy(self._read_policy())
        self._zone, self._threads = Zone(config.network), Threads(self._loop)
        self._directory = Directory({config.network: self._zone})
        self._resolver = ContainerResolver(
            self._loop, self._directory, self._threads, self._helper.open_stream
        )
        self._host_resolver = HostResolver(config, self._zone, self._threads, self._helper.is_engine_socket)
        self._is_upgrade = create_folder() and self._host_resolver.has_predecessor
        self._is_warm, self._is_attached = False, threading.Event()
        idle = 1 + len(config.peers) // PEERS_FOR_A_KEEPALIVE
        self._subscriptions = {
            peer.number: Subscription(
                self._loop, key_files.read, config.number, peer, PEER_PORT, idle, partial(self._hear, peer)
            )
            for peer in config.peers
        }
        try:
            self._publisher = Publisher(self._loop, key_files.read, config.own, PEER_PORT, self._greet)
        except OSError as e:
            raise OSError(f"can't listen at {config.own.address}, port {PEER_PORT}: {e.strerror}") from e
        self._keeper = Keeper(config, self._all_parts, self._state)
        self._enforcer = Enforcer(self._view, self._keeper.wake)

    def run(self) -> None:
        """Serve until SIGTERM. Queries are answered before the data path is checked, which takes longer."""
        loop = self._loop
        loop.on_readable(self._woken, self._run_calls)
        loop.on_readable(self._helper.events, self._read_helper)
        signal.signal(signal.SIGHUP, lambda *_: self._call(self._reload_policy))
        signal.signal(signal.SIGTERM, lambda *_: self._call(self._stop, time.monotonic() + DRAIN_SECONDS))
        follower = Follower(self._config.network, partial(self._call, self._follow_engine))
        for work in (follower.run, self._keep_data_path, self._helper.watch):
            threading.Thread(target=work, daemon=True).start()
        for peer in self._config.peers:
            self._load_saved_list(peer)
            self._subscriptions[peer.number].connect()
        loop.after(UPGRADE_WARM_UP_SECONDS if self._is_upgrade else WARM_UP_SECONDS, self._end_warm_up)
        loop.after(STABLE_SECONDS, _note_stable_run)
        self._tick()
        loop.run()

    def _call(self, function: Callable[..., object], *arguments: object) -> None:
        """Have the loop call a function. This is for other threads and for signal handlers."""
        self._calls.put(partial(function, *arguments))
        self._waker.send(b"!")

    def _run_calls(self) -> None:
        for _ in self._woken.recv(4096):
            self._calls.get()()

    def _keep_data_path(self) -> None:
        try:
            close_gate(self._policy[1])
            # In an upgrade, the containers need their old way to the agent until they have the new one.
            self._is_attached.wait()
            self._keeper.restore()
        except OSError as e:
            print(e, flush=True)
            os._exit(1)
        threading.Thread(target=self._enforcer.run, daemon=True).start()
        notify("READY=1")
        self._call(self._feed_watchdog)
        self._keeper.run()

    def _feed_watchdog(self) -> None:
        notify("WATCHDOG=1")
        self._loop.after(WATCHDOG_SECONDS, self._feed_watchdog)

    def _follow_keys(self) -> None:
        keys = self._read_keys()
        self._publisher.close_retired(keys)
        for subscription in self._subscriptions.values():
            subscription.close_retired(keys)
        if keys != self._keys:
            self._keys = keys
            self._use_policy(self._policy)

    def _tick(self) -> None:
        self._follow_keys()
        for peer in self._config.peers:
            if not (self._subscriptions[peer.number].problem and peer.number in self._containers):
                confirm_list(peer)
        self._wake()
        self._loop.after(TICK_SECONDS, self._tick)

    def _stop(self, deadline: float) -> None:
        if not self._threads.drain() and time.monotonic() < deadline:
            self._loop.after(0.01, partial(self._stop, deadline))
            return
        # After a rollback to format 1, the next agent would inherit the sockets and never read them.
        if STORE_NAME in saved(sys.argv[0]):
            _note_stable_run()
        else:
            notify(f"FDSTOREREMOVE=1\nFDNAME={STORE_NAME}")
        self._loop.stop()

    def _read_helper(self) -> None:
        text, sockets = receive_message(self._helper.events)
        verb, _, argument = text.partition(" ")
        if verb == "attach":
            self._resolver.attach(argument, *sockets)
        elif verb == "detach":
            self._resolver.detach(argument)
        elif verb == "ready":
            self._is_attached.set()
            self._wake()
        elif argument:
            report_error("containers", argument)
        else:
            clear_error("containers")

    def _end_warm_up(self) -> None:
        if not self._is_warm:
            self._is_warm = True
            self._resolver.start()
            self._host_resolver.start(self._loop, is_upgrade=self._is_upgrade)
            self._wake()

    def _wake(self) -> None:
        self._enforcer.wake()
        self._keeper.wake()

    def _read_policy(self) -> tuple[str, Policy]:
        text, rules = read_policy()
        return hashlib.sha256(text).hexdigest(), Policy(rules, self._config)

    def _reload_policy(self) -> None:
        self._use_policy(self._read_policy())

    def _use_policy(self, policy: tuple[str, Policy]) -> None:
        # The enforcer must not see the new rules with the terms of the old ones.
        with self._view_lock:
            self._policy, self._digests = policy, TermDigests(self._keys, policy[1].terms)
            parsed = {peer.number: self._parse_list(peer, body) for peer, body in self._lists.items() if body}
            self._containers = {**self._containers, **parsed}
        if (containers := self._containers.get(self._config.number)) is not None:
            self._publish(containers)

    def _follow_engine(self, state: LocalState) -> None:
        self._directory.local_names = state.other_names
        self._publish(state.containers)
        self._resolver.describe(state.containers)

    def _publish(self, containers: list[Container]) -> None:
        self._publisher.publish(encode_containers(containers, self._policy[1].terms, self._digests))
        self._learn(self._config.number, containers)

    def _view(self) -> View | None:
        with self._view_lock:
            policy, containers = self._policy, self._containers
        is_complete = self._is_warm and self._config.number in containers
        return View(*policy, containers) if is_complete else None

    def _greet(self, number: int) -> bool:
        if subscription := self._subscriptions.get(number):
            subscription.connect()
        return bool(subscription)

    def _load_saved_list(self, peer: Member) -> None:
        with contextlib.suppress(ValueError):
            if found := load_list(peer):
                body, seconds = found
                self._learn_list(peer, body)
                self._subscriptions[peer.number].expire_saved_list(seconds)

    def _hear(self, peer: Member, body: bytes | None) -> None:
        if body is not None or peer.number in self._containers or peer.number not in self._parts:
            self._learn_list(peer, body or b"")
            save_list(peer, body or b"")

    def _learn_list(self, peer: Member, body: bytes) -> None:
        """Raises `ValueError`. An empty ``body`` stands for a peer that is down."""
        self._learn(peer.number, self._parse_list(peer, body) if body else None)
        self._lists[peer] = body

    def _parse_list(self, peer: Member, body: bytes) -> list[Container]:
        listed = parse_containers(body, self._config.slices(peer.number))
        return [one._replace(terms=self._digests.reveal(one.terms)) for one in listed]

    def _learn(self, number: int, containers: list[Container] | None) -> None:
        """None: its host is not heard any more."""
        heard = {**self._containers, number: containers}
        self._containers = {key: its for key, its in heard.items() if its is not None}
        self._zone.replace_host(number, containers or ())
        self._parts = {**self._parts, number: parts_of(self._zone.list_host_names(number))}
        if len(self._parts) == len(self._config.members):
            self._end_warm_up()
        self._wake()

    def _all_parts(self) -> set[bytes] | None:
        return set().union(*self._parts.values()) if self._is_warm else None

    def _state(self) -> dict[str, object]:
        unheard = {number: one.problem for number, one in self._subscriptions.items() if one.problem}
        return {"unheard": unheard, "policy": self._enforcer.in_force}


def _note_stable_run() -> None:
    with contextlib.suppress(OSError), open(HAS_SERVED, "w"):
        pass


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
        Agent(config, KeyFiles(key_path)).run()
    except (OSError, ValueError) as e:
        print(e)
        return 1
    return 0

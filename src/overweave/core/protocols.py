"""The interfaces to hosts, engines and the clock. The adapters implement them, and mypy checks that.

Facts and checks get a `Reader`, which has no method that changes a host. Only apply gets a `Writer`. All
methods raise errors from the `errors` tree, with ``host`` set.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any, ParamSpec, Protocol, TypeVar

from .command import Change, Query, Result, Secret
from .errors import EngineError
from .frozen import frozen
from .model import MANAGER_PORT, Archive, Host

P = ParamSpec("P")
T = TypeVar("T")

Json = Any
"""Decoded JSON from an engine or a store: untrusted, and of any shape."""

Progress = Callable[[str, str], None]
"""Called with a host's name (or "") and a few words about what is happening there."""


@frozen
class Record:
    """Something that was sent to a host, and its result, without the input and without secrets.

    ``output`` comes from the host unchanged: untrusted, and of any length.
    """

    host: str
    what: str
    seconds: float
    outcome: str
    output: str = ""


STEP_DONE = "the step is done"
"""The outcome of a `Record` for a whole step of a plan."""
Recorder = Callable[[Record], None]
"""Called for everything that is sent to a host, by many threads. Must not raise."""


def unrecorded(record: Record) -> None:
    """A `Recorder` that records nothing."""


def unless_gone(call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T | None:
    """The result of a call to an engine, None if the engine does not have the thing."""
    try:
        return call(*args, **kwargs)
    except EngineError as e:
        if e.status != 404:
            raise
        return None


class Stream(Protocol):
    """A byte stream to a program or a port on a host, through ssh."""

    def sendall(self, data: bytes, /) -> None: ...

    def recv(self, size: int, /) -> bytes:
        """At most ``size`` bytes; ``b""`` at the end."""

    def settimeout(self, seconds: float | None, /) -> None: ...

    def close(self) -> None: ...


class EngineReader(Protocol):
    """The read-only half of the engine API. Objects have the form that the engine documents."""

    def version(self) -> Json: ...

    def info(self) -> Json: ...

    def networks(self) -> list[Json]: ...

    def network(self, name: str, *, verbose: bool = False) -> Json:
        """One network with its containers, and if ``verbose`` with those of a swarm's other nodes. Raises
        `EngineError` (404) if there is none."""

    def containers(self) -> list[Json]:
        """All containers, running or stopped."""

    def container(self, name: str) -> Json:
        """Raises `EngineError` (404) if there is none."""

    def images(self) -> list[Json]: ...

    def find_in_registry(self, image: str) -> frozenset[str]:
        """The architectures for which the image's registry has it; none if that is not known, as with engines
        before 17.06. Raises `EngineError` if the engine can't get its manifest."""

    def volumes(self) -> list[Json]: ...

    def nodes(self) -> list[Json]:
        """The nodes of its swarm. Raises `EngineError` (503) if it is no manager, or there is no leader."""

    def cluster(self) -> Json:
        """Its swarm's specification, version and CA, without the join tokens. Raises like `nodes`."""

    def services(self) -> list[Json]:
        """The services of its swarm. Raises as `nodes`."""

    def service(self, id_: str) -> Json:
        """Raises `EngineError` (404) if there is none."""

    def tasks(self, service: str = "") -> list[Json]:
        """The tasks of a service, or of all, that are supposed to run, each on its node."""

    def secrets(self) -> list[Json]:
        """The secrets of its swarm, without their values. Raises like `nodes`."""

    def configs(self) -> list[Json]:
        """The configs of its swarm; none on engines before 17.06. Raises like `nodes`."""

    def joined(self) -> list[Json]:
        """The tasks for plain containers of any node on networks of its swarm. Raises like `nodes`."""


class Engine(EngineReader, Protocol):
    """The engine API with what apply needs to change."""

    def hang_up(self) -> None:
        """Drop open connections, for example after a restart of the engine."""

    def load_image(self, image: str, archive: Archive, sent: Callable[[int, int], None]) -> None:
        """Upload an archive and check that ``image`` came out of it. ``sent`` is called with the bytes sent
        and the total.

        Raises `UsageError` if the archive can't be read or has another image.
        """

    def pull_image(self, image: str) -> None: ...

    def remove_image(self, image: str) -> None: ...

    def create_container(self, name: str, spec: Mapping[str, Json]) -> str:
        """Create from a body of ``POST /containers/create``; returns the id."""

    def start_container(self, name: str) -> None: ...

    def stop_container(self, name: str) -> None:
        """Stop a container, and kill it after its own grace period. No error if it does not run."""

    def remove_container(self, name: str) -> None:
        """Kill a container and remove it with its anonymous volumes. No error if it is already gone."""

    def end_container(self, name: str) -> None:
        """Kill a container that removes itself, and wait until it is gone."""

    def create_network(self, spec: Mapping[str, Json]) -> str:
        """Create from a body of ``POST /networks/create``; returns the id."""

    def remove_network(self, name: str) -> None: ...

    def disconnect(self, network: str, endpoint: str) -> None:
        """Force an endpoint off a network, even if its container is gone."""

    def connect(self, network: str, container: str, settings: Mapping[str, Json]) -> None:
        """Connect a container to a network, with settings as in ``EndpointConfig``."""

    def remove_volume(self, name: str) -> None: ...

    def init_swarm(self, address: str, *, port: int, pool: str = "") -> None:
        """Create a swarm. ``address`` is where others reach this engine, and ``port`` VXLAN's. ``pool``, if
        not "", is the CIDR range for networks that are created without a subnet."""

    def take_over_swarm(self, address: str, *, port: int = MANAGER_PORT, data_path: str = "") -> None:
        """Make this manager the only one of its swarm, with all the state that it has
        (``docker swarm init --force-new-cluster``). An engine outside any swarm would create a new one."""

    def join_token(self, *, manager: bool) -> Secret:
        """The token with which an engine joins this manager's swarm."""

    def join_swarm(
        self,
        address: str,
        remotes: Sequence[str],
        token: Secret,
        *,
        port: int = MANAGER_PORT,
        data_path: str = "",
        availability: str = "",
    ) -> None:
        """Join the swarm of the managers at ``remotes``, and wait until that is done. As a manager, the
        engine listens at ``port``. It takes VXLAN at ``data_path``, or at ``address`` without one. Without an
        ``availability``, it is active."""

    def leave_swarm(self) -> None:
        """Works even for the last manager. No error if the engine is in no swarm."""

    def change_node(self, node: str, version: int, spec: Mapping[str, Json]) -> None:
        """Change a node's specification, if it still has that version."""

    def remove_node(self, node: str) -> None:
        """No error if the node does not exist."""

    def change_cluster(
        self,
        version: int,
        spec: Mapping[str, Json],
        *,
        join_tokens: bool = False,
        unlock_key: bool = False,
    ) -> None:
        """Change the swarm's specification, if it still has that version. ``join_tokens`` and ``unlock_key``
        also replace these secrets."""

    def unlock_key(self) -> Secret:
        """The key that unlocks the swarm's managers after a restart; empty without autolock."""

    def unlock_swarm(self, key: Secret) -> None:
        """Unlock this manager. Raises `EngineError` if the key is wrong."""

    def create_service(self, spec: Mapping[str, Json]) -> str:
        """Create from a body of ``POST /services/create``, without asking a registry; returns the id."""

    def remove_service(self, id_: str) -> None:
        """No error if the service is already gone."""


class Reader(Protocol):
    """Read-only access to one host."""

    @property
    def host(self) -> Host: ...

    @property
    def reached_at(self) -> str:
        """The address that ssh connects to. It is the host's own, unless there is NAT in between."""

    def ask(self, *queries: Query) -> tuple[Result, ...]:
        """Run all queries as root in one round trip. A query that fails is a `Result`, not an error."""

    def stream(self, address: str, port: int) -> Stream:
        """A TCP connection from the host. Raises `ConnectionProblem` if nothing listens there."""

    def start(self, command: Query) -> Stream:
        """Start a program as root and stay connected to its standard input and output.

        The program's input ends with the stream, with this process and with the connection, so a program that
        reads its input to the end stops with them. Its standard error is dropped.
        """

    @property
    def engine(self) -> EngineReader: ...


class Writer(Reader, Protocol):
    """Access to one host that can change it."""

    def do(self, change: Change) -> Result:
        """Run as root. Raises `CommandFailed` unless it exits with 0."""

    def do_all(self, changes: Sequence[Change]) -> Generator[Result, None, None]:
        """As `do` for one after the other, in one round trip. None runs after one that fails. They begin when
        the first result is asked for; the caller closes the generator."""

    def start(self, command: Query | Change) -> Stream: ...

    @property
    def engine(self) -> Engine: ...


class Clock(Protocol):
    def monotonic(self) -> float:
        """Seconds since any fixed moment."""

    def pause(self, seconds: float) -> None:
        """Wait. Raises `Interrupted` as soon as the run is cancelled."""

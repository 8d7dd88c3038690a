"""The interfaces to hosts, engines and the clock. The adapters implement them, and mypy checks that.

Facts and checks get a `Reader`, which has no method that changes a host. Only apply gets a `Writer`. All
methods raise errors from the `errors` tree, with ``host`` set.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, ParamSpec, Protocol, Self, TypeVar

from .command import Change, CommandResult, Query, Secret
from .errors import EngineError
from .frozen import frozen
from .model import MANAGER_PORT, Host, ImageArchive

P = ParamSpec("P")
T = TypeVar("T")

Json = Any
"""Decoded JSON from an engine or a store: untrusted, and of any shape."""

Progress = Callable[[str, str], None]
"""Called with a host's name (or "") and a few words about what is happening there."""


class Activity(str):
    """A progress message that matters only until its host's next one, which replaces it on a terminal. A pipe
    does not get it. Any other message stays."""


class Wait(Activity):
    """An activity that may take long, so that a pipe gets a line at its start."""


class StepStart(Activity):
    """The activity of a plan's step, which lasts until the `STEP_DONE` of ``step``.

    A pipe gets one line for the ``announced_hosts``, when the first of them starts. Bookkeeping has none.
    """

    step: str
    announced_hosts: Sequence[str]

    def __new__(cls, text: str, step: str = "", announced_hosts: Sequence[str] = ()) -> Self:
        start = super().__new__(cls, text)
        start.step, start.announced_hosts = step or text, announced_hosts
        return start


@frozen
class CallRecord:
    """A log entry for a command or API call that was sent to a host, with its result, but without its input
    and without secrets.

    ``output`` comes from the host unchanged: untrusted, and of any length.
    """

    host: str
    what: str
    seconds: float
    outcome: str
    output: str = ""


STEP_DONE = "the step is done"
"""The outcome of a `CallRecord` for a whole step of a plan."""
Recorder = Callable[[CallRecord], None]
"""Called for everything that is sent to a host, by many threads. Must not raise."""


def discard_record(record: CallRecord) -> None:
    """Ignore the log entry of a call to a host. This is the `Recorder` for runs without a log."""


def call_ignoring_404(call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T | None:
    """Return the result of an engine call, or None if the engine does not have the object."""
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
        """Read at most ``size`` bytes. At the end of the stream, the result is empty."""

    def settimeout(self, seconds: float | None, /) -> None: ...

    def close(self) -> None: ...


class EngineReader(Protocol):
    """The read-only half of the engine API. Objects have the form that the engine documents."""

    def read_ahead(self, *methods: str, containers: Sequence[str] = ()) -> AbstractContextManager[None]:
        """Return a context in which these methods, called in this order, take one round trip together. So
        does `container` for these ``containers``, after them."""

    def version(self) -> Json:
        """Return the answer to Docker's ``GET /version``."""

    def info(self) -> Json:
        """Return the answer to Docker's ``GET /info``."""

    def networks(self) -> list[Json]: ...

    def network(self, name: str, *, verbose: bool = False) -> Json:
        """Return a network with its containers, and if ``verbose`` with those of a swarm's other nodes.
        Raises `EngineError` (404) if there is no such network."""

    def containers(self) -> list[Json]:
        """List all containers, running or stopped."""

    def container(self, name: str) -> Json:
        """Inspect a container. Raises `EngineError` (404) if it does not exist."""

    def images(self) -> list[Json]: ...

    def find_in_registry(self, image: str) -> frozenset[str]:
        """Return the architectures for which the registry has the image.

        The set is empty if that is not known, as with engines before 17.06. Raises `EngineError` if the
        engine can't get the manifest.
        """

    def volumes(self) -> list[Json]: ...

    def nodes(self) -> list[Json]:
        """List the swarm's nodes. Raises `EngineError` (503) if the engine is no manager, or there is no
        leader."""

    def cluster(self) -> Json:
        """Return the swarm's specification, version and CA, without the join tokens. Raises like `nodes`."""

    def services(self) -> list[Json]:
        """List the swarm's services. Raises like `nodes`."""

    def service(self, id_: str) -> Json:
        """Inspect a service of the swarm. Raises `EngineError` (404) if it does not exist."""

    def tasks(self, service: str = "") -> list[Json]:
        """List the swarm tasks whose desired state is running, for one ``service`` or, by default, for
        all."""

    def secrets(self) -> list[Json]:
        """List the swarm's secrets, without their values. Raises like `nodes`."""

    def configs(self) -> list[Json]:
        """List the swarm's configs; engines before 17.06 have none. Raises like `nodes`."""

    def joined(self) -> list[Json]:
        """List the tasks that attach plain containers, on any node, to the swarm's networks. Raises like
        `nodes`."""


class Engine(EngineReader, Protocol):
    """The engine API, including the calls that change something."""

    def hang_up(self) -> None:
        """Drop open connections, for example after a restart of the engine."""

    def load_image(self, image: str, archive: ImageArchive, sent: Callable[[int, int], None]) -> None:
        """Upload an archive and check that ``image`` came out of it. ``sent`` is called with the bytes sent
        and the total.

        Raises `UsageError` if the archive can't be read or has another image.
        """

    def pull_image(self, image: str) -> None: ...

    def remove_image(self, image: str) -> None: ...

    def create_container(self, name: str, spec: Mapping[str, Json]) -> str:
        """Create a container from a body of ``POST /containers/create``, and return its ID."""

    def start_container(self, name: str) -> None: ...

    def stop_container(self, name: str) -> None:
        """Stop a container, and kill it after its own grace period. No error if it does not run."""

    def restart_container(self, name: str) -> None:
        """Stop and start a container in one request, so that an interruption can't leave it stopped."""

    def remove_container(self, name: str, *, keeps_volumes: bool = False) -> None:
        """Kill a container, and remove it with its anonymous volumes unless it ``keeps_volumes``. No error if
        it is already gone."""

    def end_container(self, name: str) -> None:
        """Kill a container that was started with ``--rm``, and wait until Docker has removed it."""

    def create_network(self, spec: Mapping[str, Json]) -> str:
        """Create a network from a body of ``POST /networks/create``, and return its ID."""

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
        """Make this manager the only one of its swarm, keeping the swarm's state (``docker swarm init
        --force-new-cluster``).

        The node advertises ``address``, listens on ``port``, and receives VXLAN at the address
        ``data_path`` (by default ``address``). On an engine outside any swarm, this creates a new swarm.
        """

    def join_token(self, *, manager: bool) -> Secret:
        """Return the token with which an engine joins this manager's swarm."""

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
        """Join the swarm of the managers at ``remotes``, and wait until that is done.

        The node advertises ``address``, listens on ``port`` if it is a manager, and receives VXLAN at the
        address ``data_path`` (by default ``address``). Its ``availability`` defaults to active.
        """

    def leave_swarm(self) -> None:
        """Leave the swarm, even as its last manager. It is no error if the engine is in no swarm."""

    def change_node(self, node: str, version: int, spec: Mapping[str, Json]) -> None:
        """Change a node's specification, if it still has that version."""

    def remove_node(self, node: str) -> None:
        """Remove a node from the swarm. It is no error if the node does not exist."""

    def change_cluster(
        self,
        version: int,
        spec: Mapping[str, Json],
        *,
        join_tokens: bool = False,
        unlock_key: bool = False,
    ) -> None:
        """Update the swarm's specification, provided that ``version`` is still its current version.

        ``join_tokens`` rotates the join tokens, and ``unlock_key`` the managers' unlock key.
        """

    def unlock_key(self) -> Secret:
        """Return the key that unlocks the swarm's managers after a restart. It is empty without autolock."""

    def unlock_swarm(self, key: Secret) -> None:
        """Unlock this manager. Raises `EngineError` if the key is wrong."""

    def create_service(self, spec: Mapping[str, Json]) -> str:
        """Create a swarm service from a body of ``POST /services/create``, and return its ID. No image
        registry is contacted."""

    def remove_service(self, id_: str) -> None:
        """Remove a service. It is no error if the service is already gone."""


class Reader(Protocol):
    """Read-only access to one host."""

    @property
    def host(self) -> Host:
        """The inventory's entry for the connected host."""

    @property
    def reached_at(self) -> str:
        """The address that ssh connects to. It is the host's own, unless there is NAT in between."""

    def ask(self, *queries: Query) -> tuple[CommandResult, ...]:
        """Run all queries as root in one round trip. A query that fails is a `CommandResult`, not an
        error."""

    def stream(self, address: str, port: int) -> Stream:
        """Open a TCP connection from the host. Raises `ConnectionProblem` if nothing listens at the
        address."""

    def start(self, command: Query) -> Stream:
        """Start a program as root, and return a stream to its standard input and output. Its standard
        error is dropped.

        The program gets end-of-file when the stream is closed, this process exits or the ssh connection
        drops. So a program that exits at end-of-file is never left running.
        """

    @property
    def engine(self) -> EngineReader:
        """A read-only client for the host's Docker API."""


class Writer(Reader, Protocol):
    """Access to one host that can change it."""

    def do(self, change: Change) -> CommandResult:
        """Run a command as root. Raises `CommandFailed` unless it exits with 0."""

    def do_all(self, changes: Sequence[Change]) -> Generator[CommandResult, None, None]:
        """Run commands as `do` does, one after the other in one round trip, and stop at the first failure.

        They begin when the first result is requested. The caller closes the generator.
        """

    def start(self, command: Query | Change) -> Stream:
        """Start a program that may change the host, as root, and return a stream to its standard input and
        output."""

    @property
    def engine(self) -> Engine:
        """A client for the host's Docker API that can also make changes."""


class Clock(Protocol):
    """A source of time and of cancellable sleeps."""

    def monotonic(self) -> float:
        """Return the seconds since an arbitrary fixed moment."""

    def pause(self, seconds: float) -> None:
        """Wait. Raises `Interrupted` as soon as the run is cancelled."""

"""The agent that connects to a port of one running container, as seen from here."""

from __future__ import annotations

import contextlib
import threading

from overweave.agent.runtime.protocol import parse_report_line
from overweave.agent.tools.forward import IDLE_SECONDS
from overweave.agent.tools.multiplex import GONE, PING, MultiplexLink
from overweave.core.errors import ConnectionProblem, Refused
from overweave.core.protocols import Reader, Stream
from overweave.remote import agent
from overweave.remote.facts.docker.containers import ContainerFact

TOKEN = "forward"  # noqa: S105 - it only marks the agent's first line
START_SECONDS, PING_SECONDS = 60, 30
LOOPBACK = ("127.0.0.1", "::1")


class Relay:
    """The connection to the agent that relays TCP connections into one container.

    ``gone`` says that the container has ended. Its last connections may still have data to deliver.
    """

    def __init__(self, reader: Reader, container: ContainerFact, address: str, port: int) -> None:
        """Start the relay helper in the container's network namespace. It connects to ``port``, trying
        ``address`` first.

        Raises `Refused` if the helper does not start, and `ConnectionProblem` if it does not answer.
        """
        self.container, self.gone = container, False
        # Loopback comes last, because servers often trust their clients there.
        own = dict.fromkeys(filter(None, (address, *(e.address for e in container.endpoints), *LOOPBACK)))
        arguments = (container.pid, port, *own)
        self._stream = agent.start_program_stream(
            reader, "forward", TOKEN, arguments, seconds=IDLE_SECONDS, namespace=container.sandbox
        )
        try:
            _await_ready(self._stream, container)
        except BaseException:
            self.close()
            raise
        self.link = MultiplexLink(self._stream.recv, self._stream.sendall)
        self._ended = threading.Event()
        for work in (self._read_frames, self._send_keepalives):
            threading.Thread(target=work, daemon=True).start()

    @property
    def is_usable(self) -> bool:
        """Whether the relay can take new connections."""
        return not self.gone and not self.link.ended

    def close(self) -> None:
        with contextlib.suppress(OSError, EOFError):
            self._stream.close()

    def _read_frames(self) -> None:
        """Dispatch the remote helper's messages until its stream ends, then close the relay."""
        self.link.run(self._on_frame)
        self._ended.set()
        self.close()

    def _on_frame(self, kind: int, _: int) -> None:
        """Mark the container as gone if the remote helper's message says so."""
        self.gone = self.gone or kind == GONE

    def _send_keepalives(self) -> None:
        while not self._ended.wait(PING_SECONDS):
            self.link.send(PING)


def _await_ready(stream: Stream, container: ContainerFact) -> None:
    """Wait until the relay helper on the host reports that it is ready. Raises `Refused` if it can't start,
    and `ConnectionProblem` if it does not answer."""
    line = b""
    stream.settimeout(START_SECONDS)
    try:
        # Byte by byte, because frames follow.
        while not line.endswith(b"\n") and len(line) < 100 and (byte := stream.recv(1)):
            line += byte
    except (OSError, EOFError) as e:
        hint = "is the host up? Then run the same command again"
        raise ConnectionProblem("Overweave's program does not answer", host=container.host, hint=hint) from e
    stream.settimeout(None)
    words = parse_report_line(TOKEN, line)
    if words == ["missing", "python"]:
        raise Refused(agent.NO_PYTHON, host=container.host, hint="`overweave deploy-overlay` installs it")
    if words != ["ready"]:
        raise Refused(
            f"Overweave's program does not start in the network namespace of {container.name}",
            host=container.host,
            hint=f"does the container keep running? See `docker logs {container.name}` there",
        )

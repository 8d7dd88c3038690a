"""Runs commands and programs on a host, and connects to its ports, over as few ssh connections as it allows.

Fabric opens the connection (~/.ssh/config, identities, prompts). Commands then run on plain paramiko
channels, because `Connection.run` polls: a command takes 3 ms instead of 13-58 (measured).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import AbstractContextManager, closing
from dataclasses import replace

import fabric
import paramiko

from overweave.core.command import Change, Command, Query, Result, Secret
from overweave.core.errors import CommandFailed, ConnectionProblem, OverweaveError, SudoProblem
from overweave.core.model import Host
from overweave.core.parallel import Cancel
from overweave.core.printable import one_line
from overweave.core.protocols import Engine, Record, Recorder, Stream, unrecorded

from .connect import CONNECT_SECONDS, Connector
from .exchange import BROKEN, KILLED, Check, Ended, EndlessOutput, closed_on_error, exchange, unless_ended
from .jump_hosts import JumpHosts
from .login import Connection
from .login_noise import AfterMark, before_mark, make_mark
from .ports import Ports, local_port
from .questions import Questions
from .relays import INSTALL_PERL, NO_ENGINE_RELAY, REQUIRE_ENGINE_RELAY, SOCKET, dial_line, last_line
from .runner import Runner
from .sessions import Sessions
from .sudo import WITH_PASSWORD, become_root
from .transport import OrderedTransport

ASK_SECONDS, DO_SECONDS = 60.0, 1800.0
"""The longest that a host may take for a question, and for a change, which may install packages."""

# paramiko reports refused channels both in its log and by an exception, which is enough.
logging.getLogger("paramiko").addHandler(logging.NullHandler())
logging.getLogger("paramiko").propagate = False

EngineOver = Callable[[Callable[[], Stream], Host, Recorder], Engine]


class SshHost:
    """A `Writer` over ssh. Commands, streams and calls to the engine may run at the same time.

    The ``jump_hosts`` belong to the caller, who closes them after the hosts.
    """

    def __init__(
        self,
        host: Host,
        config: fabric.Config,
        *,
        cancel: Cancel,
        engine_over: EngineOver,
        jump_hosts: JumpHosts,
        accept_new_host_keys: bool = False,
        record: Recorder = unrecorded,
    ) -> None:
        self.host = host
        self._record = record
        self._mark = make_mark()
        self._print_mark = Command(("printf", r"%s\n", self._mark)).shell()
        self._cancel = cancel
        self._sudo: tuple[str, ...] = ()
        self._password: Secret | None = None
        password = config.sudo.password if "sudo" in config else None
        self._given_password = Secret(password) if password else None
        connector = Connector(host, config, jump_hosts, cancel, accept_new_host_keys=accept_new_host_keys)
        self._connect = connector.connect
        self._connection: Connection | None = None
        self._sessions = Sessions(host.name, self._connect)
        self._runner = Runner(self._mark)
        self._ports = Ports(host.name, self._mark, lambda: self._connected().transport, self._session)
        self.engine = engine_over(self._dial_engine, host, record)
        self._dialed: list[paramiko.Channel] = []
        cancel.break_with(self._break_off)

    @property
    def reached_at(self) -> str:
        connection = self._connected()
        if connection.gateway:
            return str(connection.host)
        return str(connection.transport.getpeername()[0])

    def open(self) -> None:
        """Connect, and find out how to become root. Raises `ConnectionProblem` or a subclass."""
        started = time.monotonic()
        self._connection = connection = self._connect()
        address = f"{connection.user}@{connection.host} port {connection.port}"
        self._record_call(f"connect to {address}", started, "connected")
        if connection.user != "root":
            self._become_root(connection.user)

    def close(self) -> None:
        self._sessions.close()
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.release()

    def check(self) -> None:
        """Raises `ConnectionProblem` if the connection is gone."""
        self._connected()

    def forward(self, port: int, remote_port: int) -> AbstractContextManager[int]:
        """Forward a port of this machine's loopback to the host's: see `local_port`."""
        return local_port(port, lambda: self.stream("127.0.0.1", remote_port))

    def ask(self, *queries: Query) -> tuple[Result, ...]:
        questions = Questions(queries)
        (output,) = self._run([questions.command], seconds=ASK_SECONDS, questions=questions)
        answers = questions.answers(output)
        if len(answers) < len(queries):
            said = output.stderr if questions.private else output.output
            raise CommandFailed(str(queries[len(answers)]), output.status, said, host=self.host.name)
        return tuple(answers)

    def do(self, change: Change) -> Result:
        (result,) = self.do_all([change])
        return result

    def do_all(self, changes: Sequence[Change]) -> Generator[Result, None, None]:
        with closing(self._run(changes)) as results:
            for result in results:
                if not result.ok:
                    raise CommandFailed(
                        str(result.command), result.status, result.output, host=self.host.name
                    )
                yield result

    def start(self, command: Query | Change) -> Stream:
        started = time.monotonic()
        channel = self._execute(command)
        stream = AfterMark(channel, self._mark, self._odd_shell)
        with closed_on_error(channel, lambda error: self._broke_off(command)):
            # If the stream closed before the shell has printed its mark, the shell would end with an error.
            channel.settimeout(CONNECT_SECONDS)
            stream.await_mark()
            channel.settimeout(None)
            with unless_ended(channel):
                channel.sendall(command.stdin_bytes())
        self._record_call(f"$ {command.shell()}", started, "started, and stays connected")
        return stream

    def stream(self, address: str, port: int) -> Stream:
        return self._ports.stream(address, port)

    def _record_call(self, what: str, started: float, outcome: str, output: str = "") -> None:
        if self._given_password:
            output = output.replace(self._given_password.reveal(), str(self._given_password))
        self._record(Record(self.host.name, what, time.monotonic() - started, outcome, output))

    def _is_connected(self) -> bool:
        connection = self._connection
        return connection is not None and connection.transport.is_active()

    def _connected(self) -> Connection:
        connection = self._connection
        if connection is None or not connection.transport.is_active():
            raise self._gone()
        return connection

    def _gone(self) -> ConnectionProblem:
        self._record_end()
        return ConnectionProblem(
            "the ssh connection is gone", host=self.host.name, hint="run the same command again"
        )

    def _execute(self, command: Command, *, as_user: bool = False) -> paramiko.Channel:
        """Start a command as root, unless ``as_user``."""
        whole = command if as_user else Command((*self._sudo, *command.words))
        # The login shell prints the mark first. Anything that its start-up files print comes before that.
        line = f"{self._print_mark}; exec {whole.shell()}"
        return self._session(line, str(whole), password=None if as_user else self._password)

    def _session(self, line: str, shown: str, *, password: Secret | None = None) -> paramiko.Channel:
        """Let the login shell run a line. ``password`` is for the sudo at its beginning."""
        encoded = self._encode(line, shown)
        channel = None
        try:
            channel = self._sessions.open(self._connected(), CONNECT_SECONDS)
            channel.exec_command(encoded)
            if password:
                with unless_ended(channel):
                    channel.sendall(f"{password.reveal()}\n".encode())
        except BROKEN as e:
            if channel is not None:
                channel.close()
            if not self._is_connected():
                raise self._gone() from e
            raise ConnectionProblem(
                f"`{shown}` could not be started: {e}",
                host=self.host.name,
                hint="is the host up? Then run the same command again: it goes on from what it finds",
            ) from e
        return channel

    def _encode(self, line: str, shown: str) -> bytes:
        try:
            encoded = line.encode()
        except UnicodeEncodeError as e:
            raise CommandFailed(shown, 126, "it is no text", host=self.host.name) from e
        if b"\0" in encoded:
            raise CommandFailed(shown, 126, "no program takes a NUL", host=self.host.name)
        return encoded

    def _dial_engine(self) -> Stream:
        line = f"{REQUIRE_ENGINE_RELAY}; {self._print_mark}; {dial_line(self._sudo)}"
        channel = self._session(line, f"dial {SOCKET}", password=self._password)
        self._dialed = [*(c for c in self._dialed if not c.closed), channel]
        return AfterMark(channel, self._mark, self._no_engine)

    def _no_engine(self, said: bytes) -> ConnectionProblem:
        if last_line(said) != NO_ENGINE_RELAY:
            return self._odd_shell(said)
        return ConnectionProblem(
            f"cannot reach its engine's socket: {NO_ENGINE_RELAY}", host=self.host.name, hint=INSTALL_PERL
        )

    def _break_off(self) -> None:
        """End the present calls to the engine, such as a pull. Later calls connect again."""
        for channel in self._dialed:
            channel.close()

    def _run(
        self,
        commands: Sequence[Command],
        *,
        as_user: bool = False,
        seconds: float = DO_SECONDS,
        questions: Questions | None = None,
    ) -> Generator[Result, None, None]:
        """The results up to the first that fails. ``questions`` are those that a single command asks."""

        def check() -> None:
            self._cancel.check()
            if time.monotonic() > started + seconds:
                raise self._stuck(command, seconds)

        with closing(self._by_runner(commands, check, as_user=as_user)) as by_runner:
            for command in commands:
                started = time.monotonic()
                outcome, output = "broke off", ""
                try:
                    result = self._result(command, by_runner, check, as_user=as_user)
                    outcome = f"exit code {result.status}"
                    output = questions.record(result) if questions else result.output
                except OverweaveError as e:
                    outcome = e.message
                    raise
                finally:
                    if isinstance(command.stdin, Secret) and command.stdin.reveal():
                        output = output.replace(command.stdin.reveal(), str(command.stdin))
                    self._record_call(
                        f"$ {questions.shown if questions else command.shell()}", started, outcome, output
                    )
                yield result
                if not result.ok:
                    return

    def _result(self, command: Command, by_runner: Iterator[Ended], check: Check, *, as_user: bool) -> Result:
        try:
            ended = next(by_runner, None) or self._by_session(command, check, as_user=as_user)
        except EndlessOutput:
            raise CommandFailed(str(command), 0, "its output has no end", host=self.host.name) from None
        except BROKEN as e:
            raise self._broke_off(command) from e
        if ended.status == KILLED:
            raise CommandFailed(str(command), 128, "killed by a signal", host=self.host.name)
        out, err = (said.decode(errors="replace") for said in (ended.out, ended.err))
        return Result(command, ended.status, out, err)

    def _by_runner(
        self, commands: Sequence[Command], check: Check, *, as_user: bool
    ) -> Generator[Ended, None, None]:
        sudo = () if as_user else self._sudo
        password = f"{self._password.reveal()}\n" if self._password and not as_user else ""
        whole = [Command((*sudo, *c.words), password.encode() + c.stdin_bytes()) for c in commands]
        for command in whole:
            self._encode("".join(command.words), str(command))
        yield from self._runner.run(whole, lambda line: self._session(line, str(whole[0])), check)

    def _by_session(self, command: Command, check: Check, *, as_user: bool) -> Ended:
        with closing(self._execute(command, as_user=as_user)) as channel:
            ended = exchange(channel, command.stdin_bytes(), check)
        if ended.status == KILLED:
            if not channel.get_transport().is_active():
                raise self._broke_off(command)
            return ended
        noise, answer = before_mark(ended.out, self._mark)
        if answer is None:
            raise self._odd_shell(noise + ended.err)
        return replace(ended, out=answer)

    def _stuck(self, command: Command, seconds: float) -> ConnectionProblem:
        return ConnectionProblem(
            f"`{command}` has not ended within {seconds:g} s",
            host=self.host.name,
            hint="something hangs there, such as a disk or a mount: `ssh` there, and see `dmesg`",
        )

    def _odd_shell(self, said: bytes) -> ConnectionProblem:
        user = self._connected().user
        words = one_line(said.decode(errors="replace"), 200)
        return ConnectionProblem(
            f"the login shell of {user} is no POSIX shell: "
            + (f"it says: {words}" if words else "it says nothing"),
            host=self.host.name,
            hint=f"`chsh -s /bin/sh {user}` on the host, or connect as another user",
        )

    def _record_end(self) -> None:
        """Record what ended the connection."""
        transport: OrderedTransport | None = self._connection.transport if self._connection else None
        error = transport.get_exception() if transport is not None else None
        if isinstance(error, ConnectionResetError | BrokenPipeError):
            # What the kernel says of a server that was killed depends on who of the two wrote last.
            error = None
        said = str(error or "") or transport.last_words if transport is not None else ""
        self._record(Record(self.host.name, "the ssh connection", 0, "is gone", said or "the server hung up"))

    def _broke_off(self, command: Command) -> ConnectionProblem:
        if not self._is_connected():
            self._record_end()
        return ConnectionProblem(
            f"the ssh connection broke off during `{command}`",
            host=self.host.name,
            hint="run the same command again: it goes on from what it finds",
        )

    def _become_root(self, user: str) -> None:
        def run(command: Command) -> Result:
            (result,) = self._run([command], as_user=True, seconds=ASK_SECONDS)
            return result

        try:
            self._sudo = become_root(run, user, self._given_password)
        except SudoProblem as e:
            e.host = self.host.name
            raise
        if self._sudo == WITH_PASSWORD:
            self._password = self._given_password

"""Runs commands and programs on a host, and connects to its ports, over as few ssh connections as it allows.

Fabric opens the connection (~/.ssh/config, identities, prompts). Commands then run on plain paramiko
channels, because `Connection.run` polls: a command takes 3 ms instead of 13-58 (measured).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import replace
from functools import partial

import fabric
import paramiko

from overweave.core.command import Change, Command, CommandResult, Query, Secret
from overweave.core.errors import (
    CommandFailed,
    ConnectionProblem,
    OverweaveError,
    SudoProblem,
    WriteInDryRun,
    quote_command,
)
from overweave.core.model import Host
from overweave.core.parallel import CancelFlag
from overweave.core.protocols import CallRecord, Engine, Recorder, Stream, discard_record

from .connect import CONNECT_SECONDS, Connector
from .exchange import (
    CHUNK_BYTES,
    CONNECTION_ERRORS,
    KILLED_STATUS,
    AbortCheck,
    CommandExit,
    EndlessOutput,
    close_on_error,
    communicate_with_command,
    ignore_early_exit,
)
from .jump_hosts import JumpHosts
from .login import Connection
from .login_noise import NoiseSkippingStream, make_mark, split_at_mark
from .ports import PortDialer, forward_local_port
from .query_batch import QueryBatch
from .refusals import SSHD_LOG, explain_missing_mark, explain_other_user
from .relays import (
    ENGINE_SOCKET,
    INSTALL_PERL,
    NO_ENGINE_RELAY,
    REQUIRE_ENGINE_RELAY,
    build_engine_relay_line,
    parse_relay_error,
)
from .runner import CommandRunner
from .sessions import SessionPool
from .sudo import SUDO_WITH_PASSWORD, detect_sudo_prefix
from .transport import OrderedTransport

ASK_SECONDS, DO_SECONDS = 60.0, 1800.0
"""The longest that a host may take for a question, and for a change, which may install packages."""
SHORT_CHANGE_SECONDS = 2.0
"""Cancellation waits for a change until it has run this long. The host goes on with an abandoned change,
which may then overtake its own rollback."""
EXIT_STATUS_SECONDS = 1.0
"""How long to wait for the exit code of a session whose output has ended."""

# paramiko reports refused channels both in its log and by an exception, which is enough.
logging.getLogger("paramiko").addHandler(logging.NullHandler())
logging.getLogger("paramiko").propagate = False

EngineFactory = Callable[[Callable[[], Stream], Host, Recorder], Engine]


class SshHost:
    """The ssh access to one host: runs commands as root, opens TCP connections from it, and calls its Docker
    API. All of these may run at the same time.

    It implements `Writer`. The ``jump_hosts`` belong to the caller, who closes them after the hosts. With
    ``is_dry_run``, it refuses each `Change`.
    """

    def __init__(
        self,
        host: Host,
        config: fabric.Config,
        *,
        cancel: CancelFlag,
        engine_over: EngineFactory,
        jump_hosts: JumpHosts,
        accept_new_host_keys: bool = False,
        record: Recorder = discard_record,
        is_dry_run: bool = False,
    ) -> None:
        self.host = host
        self._is_dry_run = is_dry_run
        self._record = record
        self._mark = make_mark()
        self._print_mark = Command(("printf", r"%s\n", self._mark)).to_shell_line()
        self._cancel = cancel
        self._sudo: tuple[str, ...] = ()
        self._password: Secret | None = None
        password = config.sudo.password if "sudo" in config else None
        self._given_password = Secret(password) if password else None
        connector = Connector(host, config, jump_hosts, cancel, accept_new_host_keys=accept_new_host_keys)
        self._connect = connector.connect
        self._connection: Connection | None = None
        self._sessions = SessionPool(host.name, self._connect)
        self._runner = CommandRunner(self._mark, self._check_greeting)
        self._had_session = False
        self._ports = PortDialer(
            host.name, self._mark, lambda: self._require_connection().transport, self._start_shell_line
        )
        self.engine = engine_over(self._dial_engine, host, record)
        self._dialed: list[paramiko.Channel] = []
        cancel.add_cancel_callback(self._abort_engine_calls)

    @property
    def reached_at(self) -> str:
        """The address at which ssh reached the host, or its configured name if it is behind a gateway."""
        connection = self._require_connection()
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
        """Check that the connection is still open. Raises `ConnectionProblem` if it is gone."""
        self._require_connection()

    def forward(self, port: int, remote_port: int) -> AbstractContextManager[int]:
        """Return a context that forwards the local loopback ``port`` to ``remote_port`` on the host's
        loopback, like ``ssh -L``. It yields the local port; ``port`` 0 chooses a free one."""
        return forward_local_port(port, lambda: self.stream("127.0.0.1", remote_port))

    def ask(self, *queries: Query) -> tuple[CommandResult, ...]:
        """Run read-only queries in one round trip, and return the result of each."""
        batch = QueryBatch(queries)
        (output,) = self._run_commands([batch.command], seconds=ASK_SECONDS, questions=batch)
        answers = batch.split_results(output)
        if len(answers) < len(queries):
            error_output = output.stderr if batch.has_private_query else output.output
            raise CommandFailed(str(queries[len(answers)]), output.status, error_output, host=self.host.name)
        return tuple(answers)

    def do(self, change: Change) -> CommandResult:
        """Run a command that changes the host. Raises `CommandFailed` if it fails."""
        (result,) = self.do_all([change])
        return result

    def do_all(self, changes: Sequence[Change]) -> Generator[CommandResult, None, None]:
        """Run changing commands in order and yield their results. Raises `CommandFailed` at the first that
        fails."""
        self._admit(*changes)
        results = self._run_commands(changes, grace_seconds=SHORT_CHANGE_SECONDS)
        try:
            for result in results:
                self._cancel.check()
                if not result.ok:
                    raise CommandFailed(
                        str(result.command), result.status, result.output, host=self.host.name
                    )
                yield result
        finally:
            # The host may have the whole batch already.
            with suppress(OverweaveError):
                list(results)

    def start(self, command: Query | Change) -> Stream:
        """Start a program on the host, and return a stream to its input and output."""
        self._admit(command)
        started = time.monotonic()
        channel = self._start_command(command)
        stream = NoiseSkippingStream(channel, self._mark, partial(self._explain_ended_session, channel))
        with close_on_error(channel, lambda error: self._make_connection_lost_error(command)):
            # If the stream closed before the shell has printed its mark, the shell would end with an error.
            channel.settimeout(CONNECT_SECONDS)
            stream.await_mark()
            channel.settimeout(None)
            with ignore_early_exit(channel):
                channel.sendall(command.stdin_bytes())
        self._record_call(f"$ {command.to_shell_line()}", started, "started, and stays connected")
        return stream

    def stream(self, address: str, port: int) -> Stream:
        """Open a TCP connection from the host to an address and port."""
        return self._ports.stream(address, port)

    def _admit(self, *commands: Command) -> None:
        """Raise `WriteInDryRun` if this is a dry run, and a command is no query."""
        for command in commands:
            if self._is_dry_run and not isinstance(command, Query):
                raise WriteInDryRun(f"run {quote_command(str(command))}", host=self.host.name)

    def _record_call(self, description: str, started: float, outcome: str, output: str = "") -> None:
        """Record a call with its duration and outcome, with the sudo password redacted."""
        if self._given_password:
            output = output.replace(self._given_password.reveal(), str(self._given_password))
        self._record(CallRecord(self.host.name, description, time.monotonic() - started, outcome, output))

    def _is_connected(self) -> bool:
        connection = self._connection
        return connection is not None and connection.transport.is_active()

    def _require_connection(self) -> Connection:
        """Return the open ssh connection, or raise `ConnectionProblem` if it is gone."""
        connection = self._connection
        if connection is None or not connection.transport.is_active():
            raise self._make_disconnected_error()
        return connection

    def _make_disconnected_error(self) -> ConnectionProblem:
        self._record_disconnect()
        hint = "run the same command again"
        if self._connection and not self._had_session:
            hint += f"; if sshd always hangs up after the login, {SSHD_LOG} there says why"
        return ConnectionProblem("the ssh connection is gone", host=self.host.name, hint=hint)

    def _start_command(self, command: Command, *, as_user: bool = False) -> paramiko.Channel:
        """Start a command as root, unless ``as_user``."""
        full_command = command if as_user else Command((*self._sudo, *command.words))
        # The login shell prints the mark first. Anything that its start-up files print comes before that.
        line = f"{self._print_mark}; exec {full_command.to_shell_line()}"
        return self._start_shell_line(line, str(full_command), password=None if as_user else self._password)

    def _start_shell_line(
        self, line: str, description: str, *, password: Secret | None = None
    ) -> paramiko.Channel:
        """Start a shell command line in a new ssh session, and return its channel.

        ``description`` names the command in errors. ``password`` is sent to standard input, for a line
        that begins with sudo.
        """
        encoded = self._encode_command_line(line, description)
        channel = None
        try:
            channel = self._sessions.open(self._require_connection(), CONNECT_SECONDS)
            channel.exec_command(encoded)
            self._had_session = True
            if password:
                with ignore_early_exit(channel):
                    channel.sendall(f"{password.reveal()}\n".encode())
        except CONNECTION_ERRORS as e:
            if channel is not None:
                channel.close()
            if not self._is_connected():
                raise self._make_disconnected_error() from e
            raise ConnectionProblem(
                f"{quote_command(description)} could not be started: {e}",
                host=self.host.name,
                hint="is the host up? Then run the same command again: it goes on from what it finds",
            ) from e
        return channel

    def _encode_command_line(self, line: str, description: str) -> bytes:
        """Encode a shell line as UTF-8. Raises `CommandFailed`, naming ``description``, if it can't be
        encoded or has a NUL."""
        try:
            encoded = line.encode()
        except UnicodeEncodeError as e:
            raise CommandFailed(description, 126, "it is no text", host=self.host.name) from e
        if b"\0" in encoded:
            raise CommandFailed(description, 126, "no program takes a NUL", host=self.host.name)
        return encoded

    def _dial_engine(self) -> Stream:
        """Open a stream to the host's Docker socket, through a relay program in a new ssh session."""
        line = f"{REQUIRE_ENGINE_RELAY}; {self._print_mark}; {build_engine_relay_line(self._sudo)}"
        channel = self._start_shell_line(line, f"dial {ENGINE_SOCKET}", password=self._password)
        self._dialed = [*(c for c in self._dialed if not c.closed), channel]
        return NoiseSkippingStream(channel, self._mark, partial(self._make_engine_dial_error, channel))

    def _make_engine_dial_error(self, channel: paramiko.Channel, output: bytes) -> ConnectionProblem:
        """Build the error for a relay to the Docker socket that did not start, from the login shell's
        output."""
        if parse_relay_error(output) != NO_ENGINE_RELAY:
            return self._explain_ended_session(channel, output)
        return ConnectionProblem(
            f"cannot reach its engine's socket: {NO_ENGINE_RELAY}", host=self.host.name, hint=INSTALL_PERL
        )

    def _abort_engine_calls(self) -> None:
        """End the present calls to the engine, such as a pull. Later calls connect again."""
        for channel in self._dialed:
            channel.close()

    def _run_commands(
        self,
        commands: Sequence[Command],
        *,
        as_user: bool = False,
        seconds: float = DO_SECONDS,
        grace_seconds: float = 0,
        questions: QueryBatch | None = None,
    ) -> Generator[CommandResult, None, None]:
        """Run and log commands in order, and yield their results, stopping after the first failure.

        Each runs as root unless ``as_user``, with a timeout of ``seconds``, and can be cancelled after
        ``grace_seconds``. If a command combines several queries, pass their batch as ``questions``, so that
        the log shows the queries and redacts private output.
        """

        def check_cancel_and_timeout() -> None:
            if time.monotonic() >= started + grace_seconds:
                self._cancel.check()
            if time.monotonic() > started + seconds:
                raise self._make_timeout_error(command, seconds)

        with closing(
            self._run_via_runner(commands, check_cancel_and_timeout, as_user=as_user)
        ) as runner_exits:
            for command in commands:
                started = time.monotonic()
                outcome, output = "broke off", ""
                try:
                    result = self._collect_result(
                        command, runner_exits, check_cancel_and_timeout, as_user=as_user
                    )
                    outcome = f"exit code {result.status}"
                    output = questions.format_for_log(result) if questions else result.output
                except OverweaveError as e:
                    outcome = e.message
                    raise
                finally:
                    if isinstance(command.stdin, Secret) and command.stdin.reveal():
                        output = output.replace(command.stdin.reveal(), str(command.stdin))
                    self._record_call(
                        f"$ {questions.shown if questions else command.to_shell_line()}",
                        started,
                        outcome,
                        output,
                    )
                yield result
                if not result.ok:
                    return

    def _collect_result(
        self, command: Command, runner_exits: Iterator[CommandExit], check: AbortCheck, *, as_user: bool
    ) -> CommandResult:
        """Return a command's result from ``runner_exits``, the results of the host's long-lived command
        runner. If that is unavailable, run the command in its own ssh session."""
        try:
            outcome = next(runner_exits, None) or self._run_in_own_session(command, check, as_user=as_user)
        except EndlessOutput:
            raise CommandFailed(str(command), 0, "its output has no end", host=self.host.name) from None
        except CONNECTION_ERRORS as e:
            raise self._make_connection_lost_error(command) from e
        if outcome.status == KILLED_STATUS:
            raise CommandFailed(str(command), 128, "killed by a signal", host=self.host.name)
        out, err = (raw.decode(errors="replace") for raw in (outcome.out, outcome.err))
        return CommandResult(command, outcome.status, out, err)

    def _run_via_runner(
        self, commands: Sequence[Command], check: AbortCheck, *, as_user: bool
    ) -> Generator[CommandExit, None, None]:
        """Run commands through the host's long-lived helper program, as root unless ``as_user``, and yield
        their exits. Yields nothing if the helper is busy or can't run."""
        sudo = () if as_user else self._sudo
        password = f"{self._password.reveal()}\n" if self._password and not as_user else ""
        full_commands = [Command((*sudo, *c.words), password.encode() + c.stdin_bytes()) for c in commands]
        for command in full_commands:
            self._encode_command_line("".join(command.words), str(command))
        yield from self._runner.run(
            full_commands, lambda line: self._start_shell_line(line, str(full_commands[0])), check
        )

    def _run_in_own_session(self, command: Command, check: AbortCheck, *, as_user: bool) -> CommandExit:
        """Run a command in a new ssh session, as root unless ``as_user``, and strip the login shell's
        greeting from its output."""
        with closing(self._start_command(command, as_user=as_user)) as channel:
            outcome = communicate_with_command(channel, command.stdin_bytes(), check)
        if outcome.status == KILLED_STATUS:
            if not channel.get_transport().is_active():
                raise self._make_connection_lost_error(command)
            return outcome
        noise, answer = split_at_mark(outcome.out, self._mark)
        if answer is None:
            raise self._make_no_command_error(noise + outcome.err, outcome.status)
        return replace(outcome, out=answer)

    def _make_timeout_error(self, command: Command, seconds: float) -> ConnectionProblem:
        if self._runner.awaits_shell:
            return ConnectionProblem(
                f"the login works, but no command has started within {seconds:g} s",
                host=self.host.name,
                hint="a forced command (`command=` in authorized_keys, `ForceCommand` in sshd_config) or a "
                "start-up file of the shell waits for input, or the home folder hangs: `ssh` there and see",
            )
        return ConnectionProblem(
            f"{quote_command(str(command))} has not ended within {seconds:g} s",
            host=self.host.name,
            hint="something hangs there, such as a disk or a mount: `ssh` there, and see `dmesg`",
        )

    def _check_greeting(self, output: bytes) -> None:
        """Raise if a cloud image names another user. Its forced command would end only after ten seconds."""
        if self._connection and (error := explain_other_user(output, self._connection)):
            error.host = self.host.name
            raise error

    def _explain_ended_session(self, channel: paramiko.Channel, output: bytes) -> ConnectionProblem:
        """Build the error for a session whose standard output had no mark, adding its standard error."""
        channel.status_event.wait(EXIT_STATUS_SECONDS)
        if channel.recv_stderr_ready():
            output += channel.recv_stderr(CHUNK_BYTES)
        return self._make_no_command_error(output, channel.exit_status)

    def _make_no_command_error(self, output: bytes, status: int) -> ConnectionProblem:
        error = explain_missing_mark(output, status, self._mark, self._require_connection())
        error.host = self.host.name
        return error

    def _record_disconnect(self) -> None:
        """Record what ended the connection."""
        transport: OrderedTransport | None = self._connection.transport if self._connection else None
        error = transport.get_exception() if transport is not None else None
        if isinstance(error, ConnectionResetError | BrokenPipeError):
            # What the kernel says of a server that was killed depends on who of the two wrote last.
            error = None
        reason = str(error or "") or transport.last_words if transport is not None else ""
        self._record(
            CallRecord(self.host.name, "the ssh connection", 0, "is gone", reason or "the server hung up")
        )

    def _make_connection_lost_error(self, command: Command) -> ConnectionProblem:
        if not self._is_connected():
            self._record_disconnect()
        return ConnectionProblem(
            f"the ssh connection broke off during {quote_command(str(command))}",
            host=self.host.name,
            hint="run the same command again: it goes on from what it finds",
        )

    def _become_root(self, user: str) -> None:
        """Find out whether sudo needs a password, and use sudo for later commands. Raises `SudoProblem`."""

        def run_as_user(command: Command) -> CommandResult:
            """Run a command as the login user, without adding sudo."""
            (result,) = self._run_commands([command], as_user=True, seconds=ASK_SECONDS)
            return result

        try:
            self._sudo = detect_sudo_prefix(run_as_user, user, self._given_password)
        except SudoProblem as e:
            e.host = self.host.name
            raise
        if self._sudo == SUDO_WITH_PASSWORD:
            self._password = self._given_password

"""The error tree. The class of an error decides the exit code, never the text of its message.

    OverweaveError
    +-- UsageError           2   the command line or the inventory is wrong; no host was contacted
    |   +-- InventoryError       ... at a path of the inventory file
    |       +-- BadInventory     ... in the file as a whole, or a line of its text
    +-- ConnectionProblem    3   a host can't be reached, or refuses the login
    |   +-- Unreachable          ... as if it were off
    |   +-- HostKeyProblem       ... because its key is unknown or has changed
    |   +-- LoginProblem         ... because its sshd answers, and turns the user away
    |   +-- SudoProblem          ... as root
    |   +-- NoWayToPorts         ... or lets us in, but not to its ports
    +-- Refused              4   the state of the hosts does not allow this; nothing was changed
    |   +-- LabUnavailable       ... this machine can't run a lab
    |   +-- WriteInDryRun        ... a dry run was about to change a host
    +-- CommandFailed        5   a command on a host failed
    +-- EngineError          5   the engine refused a call
    |   +-- EngineSilent         ... or accepted it and gives no answer
    +-- StoreError           5   the cluster store refused a call
    +-- GossipError          5   an engine's gossip port gave no usable answer
    +-- DeadlineExceeded     6   a condition did not come true in time
    +-- FleetError           *   several of these, on several hosts; the highest exit code
    +-- Interrupted        130   Ctrl-C, SIGTERM or SIGHUP

Exit code 1 is not an error: the work was done, and the proof failed.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

UNNAMED_SCRIPT = "a shell script"
"""What messages call a script, until `OverweaveError.name_step` says which step ran it."""


def quote_command(description: str) -> str:
    """Put a command in backticks for a message. The placeholder "a shell script" (`UNNAMED_SCRIPT`) stays
    unquoted."""
    return description if description == UNNAMED_SCRIPT else f"`{description}`"


class OverweaveError(Exception):
    """The base class of all errors that Overweave can explain.

    - ``message``: what failed, and why.
    - ``hint``: the next step for the user.
    - ``host``: the inventory name of the host concerned; "" if there is none.
    - ``also``: further lines about the consequences.
    - ``usual_hint``: the default hint for errors of this class.
    """

    exit_code = 5
    usual_hint = ""

    def __init__(self, message: str, *, hint: str = "", host: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint or self.usual_hint
        self.host = host
        self.also: list[str] = []

    @property
    def headline(self) -> str:
        """The message's first line, without the colon that announces a log."""
        return self.message.partition("\n")[0].removesuffix(":")

    def name_step(self, step: str) -> None:
        """Make the error name the plan step that failed, in place of the generic words "a shell script".

        Only the message's first line changes, and not the script's output below it.
        """
        headline, newline, output = self.message.partition("\n")
        self.message = headline.replace(UNNAMED_SCRIPT, f'the step "{step}"', 1) + newline + output

    def __str__(self) -> str:
        text = f"{self.host}: {self.message}" if self.host else self.message
        hint = [f"-> {self.hint}"] if self.hint else []
        return "\n  ".join([text, *hint, *self.also])


class UsageError(OverweaveError):
    exit_code = 2


class InventoryError(UsageError):
    """A value in the inventory is invalid.

    ``where`` is the path of the value inside the file, as in ``hosts.web2.address``.
    """

    usual_hint = "see `overweave inventory-example`"

    def __init__(self, where: str, message: str, *, hint: str = "") -> None:
        super().__init__(f"{where}: {message}" if where else message, hint=hint)
        self.where = where


class BadInventory(InventoryError):
    """The inventory file is invalid as a whole, or at a line of its text."""

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__("", message, hint=hint)


class ConnectionProblem(OverweaveError):
    """A host can't be reached over ssh, or refuses the login."""

    exit_code = 3


class Unreachable(ConnectionProblem):
    """Nothing answers at the host's address."""


class HostKeyProblem(ConnectionProblem):
    """A host's ssh key is unknown or has changed."""


class LoginProblem(ConnectionProblem):
    """A host answers, and does not let the user in, or runs no command for the user."""


class SudoProblem(ConnectionProblem):
    """The ssh user can't run commands as root on the host."""


class NoWayToPorts(ConnectionProblem):
    """No TCP connection can be tunnelled through a host: its sshd forbids port forwarding, and it has no
    program that could relay the connection."""


class Refused(OverweaveError):
    """The state of the hosts does not allow the operation, and nothing was changed."""

    exit_code = 4


class WriteInDryRun(Refused):
    """A dry run has tried to apply a plan, or to send a request that changes a host."""

    usual_hint = "no host was changed; please report this as a bug"

    def __init__(self, action: str, *, host: str = "") -> None:
        super().__init__(f"a dry run changes nothing, and was about to {action}", host=host)


class LabUnavailable(Refused):
    """This machine can't run the lab of local Docker hosts for testing."""


class CommandFailed(OverweaveError):
    """A command ended with an unexpected exit code."""

    usual_hint = "fix the cause, then run the same command again: it continues from there"

    def __init__(self, command: str, exit_code: int, output: str, *, host: str = "", hint: str = "") -> None:
        tail = "\n".join(f"    {line}" for line in output.strip().splitlines()[-5:])
        super().__init__(
            f"{quote_command(command)} ended with exit code {exit_code}"
            + (f":\n{tail}" if tail else " and no output"),
            host=host,
            hint=hint,
        )
        self.command = command
        self.status = exit_code
        self.output = output


class EngineError(OverweaveError):
    """The engine answered a call with an error; ``status`` is its HTTP status, 0 if there was none."""

    usual_hint = "see `journalctl -u docker` on the host"

    def __init__(self, message: str, *, status: int = 0, host: str = "", hint: str = "") -> None:
        super().__init__(message, host=host, hint=hint)
        self.status = status


class EngineSilent(EngineError):
    """The engine runs and accepted a call, but did not answer in time."""

    usual_hint = (
        "it may be waiting for the swarm's managers, its store or a disk, and then a restart does not help: "
        "check the network from this host to them, and `journalctl -u docker` there"
    )


class StoreError(OverweaveError):
    """A call to the cluster store (Consul or etcd) failed."""

    usual_hint = (
        "`overweave status` shows the state of the store, and `overweave deploy-overlay` starts what is down"
    )


class GossipError(OverweaveError):
    """A Docker engine's gossip port gave no usable answer."""

    usual_hint = "see `journalctl -u docker` on the host; `overweave doctor` checks the gossip of all engines"


class DeadlineExceeded(OverweaveError):
    exit_code = 6


class Interrupted(OverweaveError):
    """The run was stopped by Ctrl-C, SIGTERM or SIGHUP."""

    exit_code = 130


class FleetError(OverweaveError):
    """An error that combines several errors, and has the highest of their exit codes."""

    def __init__(self, failures: Sequence[OverweaveError]) -> None:
        self.failures = tuple(failures)
        super().__init__(self._join_failures())
        self.exit_code = max(e.exit_code for e in self.failures)

    def name_step(self, step: str) -> None:
        """Make the message of each contained error name the plan step that failed, instead of "a shell
        script"."""
        for failure in self.failures:
            failure.name_step(step)
        self.message = self._join_failures()

    def _join_failures(self) -> str:
        """Return the messages of all errors on separate lines, without duplicates."""
        return "\n".join(dict.fromkeys(str(e) for e in self.failures))


def raise_refusals(refusals: Sequence[Refused]) -> None:
    """Raise all refusals as one error. Does nothing if there are none."""
    if len(refusals) == 1:
        raise refusals[0]
    if refusals:
        raise FleetError(refusals)


@contextlib.contextmanager
def collect_refusals(refusals: list[Refused]) -> Iterator[None]:
    """Add the block's refusals to a list, so that one run can name all of them."""
    try:
        yield
    except Refused as e:
        refusals.append(e)
    except FleetError as e:
        if len(own := [failure for failure in e.failures if isinstance(failure, Refused)]) < len(e.failures):
            raise
        refusals += own

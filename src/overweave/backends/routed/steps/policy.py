"""The step that gives a host its network policy."""

from __future__ import annotations

import shlex
from dataclasses import field

from overweave.agent.model.policy import GATE_FILE
from overweave.agent.model.routed_config import POLICY_TABLE
from overweave.backends.routed.facts.routed import (
    GATE,
    NAME,
    POLICY,
    POLICY_REVISION_FILE,
    RUN_FOLDER,
    START,
    UNIT,
    digest_policy,
)
from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.core.render import render_template
from overweave.core.wording import format_count
from overweave.remote.ask_systemd import ASK_SYSTEMD
from overweave.remote.steps.files import FileStep, write_file
from overweave.remote.steps.units import INSTALL_UNIT
from overweave.remote.undo import UndoRecord, plan_file_backups, render_restore_files

REMOVE_GATE = f"""\
if [ -e {GATE_FILE} ]; then
  # It is never stopped: the engine requires it, and would stop, too.
  systemctl --quiet --no-reload disable {GATE}
  rm -f {GATE_FILE} {GATE_FILE}.new && systemctl daemon-reload || exit
  systemctl --quiet reset-failed {GATE} 2> /dev/null
fi
"""
_REQUIRE_BR_NETFILTER = """\
[ -d /proc/sys/net/bridge ] || modprobe br_netfilter ||
  { echo "a policy needs the kernel module br_netfilter"; exit 1; }
"""
_RELOAD_AGENT_SCRIPT = f"""\
{ASK_SYSTEMD}ask_systemd --quiet is-active {UNIT} || exit 0
# The agent loads the rules when the engine has listed its containers. Until then, the gate keeps them closed.
ask_systemd --quiet is-active docker.service || exec systemctl kill --kill-who=main --signal HUP {UNIT}
systemctl kill --kill-who=main --signal HUP {UNIT} || exit
digest=$(cat {POLICY} 2> /dev/null | sha256sum)
for _ in $(seq 600); do
  ! grep -qs "${{digest%% *}}" {RUN_FOLDER}/state.json || exit 0
  sleep 0.05
done
journalctl -q -o cat --no-pager -n 3 -t {NAME}
echo "the agent did not enforce the policy within 30 s"
exit 1
"""


def render_gate_unit() -> str:
    """Render the systemd unit that keeps the engine from starting without the policy's packet filter."""
    return render_template(
        "backends/routed/steps/policy-gate.service.j2", agent=UNIT, table=POLICY_TABLE, start=START
    )


def _render_enforce_script() -> str:
    """Return shell code that makes the host enforce its policy file, or no policy if there is no file."""
    return f"""\
set +e
{INSTALL_UNIT}if [ -e {POLICY} ]; then
{_REQUIRE_BR_NETFILTER}  unit={shlex.quote(render_gate_unit())}
  if ! printf %s "$unit" | cmp -s - {GATE_FILE} || ! systemctl --quiet is-enabled {GATE}; then
    install_unit {GATE} {GATE_FILE} "$unit" || exit
  fi
else
{REMOVE_GATE}fi
{_RELOAD_AGENT_SCRIPT}"""


@frozen
class BlockedConnections:
    """The observed connections from one client to a server's port that a network policy forbids.

    - ``connections``: the number of connections that are open or have ended lately.
    - ``open``: the number of connections that are still open.
    - ``rules``: the numbers of the policy's rules that select the client or the server.
    """

    client: str
    server: str
    port: str
    connections: int
    open: int
    rules: tuple[int, ...]


@frozen
class SetPolicy(FileStep):
    """Write or remove a host's network access policy, and wait until the kernel enforces the result.

    - ``text``: the new policy; "" removes the policy.
    - ``rules``: the number of rules in the new policy.
    - ``there``: whether the host has a policy now.
    - ``cuts``: this host's observed connections that the new policy forbids.
    - ``unread``: the reason why ``cuts`` may be incomplete, if any.
    - ``gained``, ``lost``: descriptions of the access that the change grants and takes away.
    - ``unprotected``: this host's running containers that everybody may reach afterwards.
    """

    text: str = field(repr=False)
    rules: int
    there: bool = False
    revision: int = 0
    cuts: tuple[BlockedConnections, ...] = field(default=(), compare=False, repr=False)
    unread: str = field(default="", compare=False, repr=False)
    gained: tuple[str, ...] = field(default=(), compare=False, repr=False)
    lost: tuple[str, ...] = field(default=(), compare=False, repr=False)
    unprotected: tuple[str, ...] = field(default=(), compare=False, repr=False)

    def __str__(self) -> str:
        if not self.text:
            return "remove the policy, so that every container reaches every other"
        return f"enforce a policy of {format_count(self.rules, 'rule')}, digest {digest_policy(self.text)}"

    def change(self) -> Change:
        """Return the command that writes or deletes the network policy file, and waits until the host
        enforces the result."""
        write_revision = (
            f"echo {self.revision} {digest_policy(self.text)} > {POLICY_REVISION_FILE} || exit\n"
            f"sync {POLICY_REVISION_FILE}\n"
        )
        if self.text:
            return write_file(POLICY, self.text, then=write_revision + _render_enforce_script())
        return change_script(f"rm -f {POLICY} || exit\n{write_revision}{_render_enforce_script()}")

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores and enforces the host's previous network policy."""
        # A host that had lost its file stays closed.
        as_before = f"touch {POLICY}\n" if self.there else f"rm -f {POLICY}\n"
        return UndoRecord(
            "service",
            render_restore_files([POLICY, POLICY_REVISION_FILE]) + as_before + _render_enforce_script(),
        )

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        """Return the command that backs up the policy and its revision file, and the script that deletes the
        backups on commit."""
        return plan_file_backups([POLICY, POLICY_REVISION_FILE])

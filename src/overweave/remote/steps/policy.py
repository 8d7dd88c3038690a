"""The step that gives a host its network policy."""

from __future__ import annotations

import shlex
from dataclasses import field

from overweave.agent.routed_config import POLICY_TABLE
from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.core.render import render
from overweave.core.wording import counted
from overweave.remote.facts.routed import (
    GATE,
    GATE_FILE,
    NAME,
    POLICY,
    REVISION,
    RUN_FOLDER,
    START,
    UNIT,
    digest_policy,
)
from overweave.remote.undo import UndoRecord, files_aside, files_back

from .files import FileStep, write_file

REMOVE_GATE = f"""\
if [ -e {GATE_FILE} ]; then
  # It is never stopped: the engine requires it, and would stop, too.
  systemctl --quiet --no-reload disable {GATE}
  rm -f {GATE_FILE} {GATE_FILE}.new && systemctl daemon-reload || exit
  systemctl --quiet reset-failed {GATE} 2> /dev/null
fi
"""
_NEEDS_MODULE = """\
[ -d /proc/sys/net/bridge ] || modprobe br_netfilter ||
  { echo "a policy needs the kernel module br_netfilter"; exit 1; }
"""
_TELL_AGENT = f"""\
systemctl --quiet is-active {UNIT} || exit 0
# The agent loads the rules when the engine has listed its containers. Until then, the gate keeps them closed.
systemctl --quiet is-active docker.service || exec systemctl kill --kill-who=main --signal HUP {UNIT}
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


def gate_unit() -> str:
    return render("policy-gate.service.j2", agent=UNIT, table=POLICY_TABLE, start=START)


def _follow_file() -> str:
    """Shell code that makes the host enforce what its file says, or nothing if there is no file."""
    return f"""\
set +e
if [ -e {POLICY} ]; then
{_NEEDS_MODULE}  unit={shlex.quote(gate_unit())}
  if ! printf %s "$unit" | cmp -s - {GATE_FILE} || ! systemctl --quiet is-enabled {GATE}; then
    (umask 022 && printf %s "$unit" > {GATE_FILE}.new) && sync {GATE_FILE}.new &&
      mv {GATE_FILE}.new {GATE_FILE} && systemctl --quiet --no-reload enable {GATE} &&
      systemctl daemon-reload || exit
  fi
else
{REMOVE_GATE}fi
{_TELL_AGENT}"""


@frozen
class Cut:
    """Connections that a policy forbids: ``open`` ones, and those that have ended lately. ``rules`` are the
    numbers of the rules that select one of the ends."""

    client: str
    server: str
    port: str
    connections: int
    open: int
    rules: tuple[int, ...]


@frozen
class SetPolicy(FileStep):
    """Write the policy's ``text``, or remove it if that is "", and wait until the kernel enforces that.
    ``there``: the host has one now. ``cuts`` are this host's connections that it forbids, and ``unread``
    says why there may be more. ``gained`` and ``lost`` describe the access that changes, and ``unprotected``
    are this host's running containers that everybody may reach afterwards."""

    text: str = field(repr=False)
    rules: int
    there: bool = False
    revision: int = 0
    cuts: tuple[Cut, ...] = field(default=(), compare=False, repr=False)
    unread: str = field(default="", compare=False, repr=False)
    gained: tuple[str, ...] = field(default=(), compare=False, repr=False)
    lost: tuple[str, ...] = field(default=(), compare=False, repr=False)
    unprotected: tuple[str, ...] = field(default=(), compare=False, repr=False)

    def __str__(self) -> str:
        if not self.text:
            return "remove the policy, so that every container reaches every other"
        return f"enforce a policy of {counted(self.rules, 'rule')}, digest {digest_policy(self.text)}"

    def change(self) -> Change:
        then = f"echo {self.revision} {digest_policy(self.text)} > {REVISION} || exit\nsync {REVISION}\n"
        if self.text:
            return write_file(POLICY, self.text, then=then + _follow_file())
        return change_script(f"rm -f {POLICY} || exit\n{then}{_follow_file()}")

    def undo(self) -> UndoRecord:
        # A host that had lost its file stays closed.
        as_before = f"touch {POLICY}\n" if self.there else f"rm -f {POLICY}\n"
        return UndoRecord("service", files_back([POLICY, REVISION]) + as_before + _follow_file())

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        return files_aside([POLICY, REVISION])

"""Has a running proxy look its servers up again."""

from __future__ import annotations

from overweave.agent.model.programs import RELOAD_SIGNALS
from overweave.core.command import Change, change_script
from overweave.core.protocols import call_ignoring_404

from .context import StepContext

_RELOAD = """\
list_children() { grep -l "^PPid:[[:space:]]*$1\\$" /proc/[0-9]*/status 2> /dev/null | cut -d/ -f3; }
find_masters() {
  if [ "$(cat "/proc/$1/comm" 2> /dev/null)" = "$program" ]; then echo "$1"; return; fi
  for child in $(list_children "$1"); do find_masters "$child"; done
}
is_listening() {
  sockets=$(cat "/proc/$1"/net/tcp* 2> /dev/null | awk '$4 == "0A" { print "socket:[" $10 "]" }')
  [ -n "$sockets" ] && readlink "/proc/$1"/fd/* 2> /dev/null | grep -qxF "$sockets"
}
# A new child proves nothing: HAProxy forks before it reads its settings, and Apache whenever it is busy.
has_reloaded() {
  for worker in $workers; do ! is_listening "$worker" || return 1; done
  list_children "$1" | grep -qvxF "$workers"
}
reload() {
  workers=$(list_children "$1")
  [ -n "$workers" ] || return 1
  # The name of a server that has just started may not resolve yet.
  for try in 1 2 3; do
    kill -s "$signal" "$1" || return 1
    for look in 1 2 3 4 5; do
      sleep 0.3
      has_reloaded "$1" && return 0
    done
  done
  return 1
}
program=$2 signal=$3
masters=$(find_masters "$1")
[ -n "$masters" ] || exit 0
for master in $masters; do reload "$master" || exit 0; done
# The old workers would wait a minute for the old addresses.
nsenter -t "$1" -n ss -K -t state syn-sent > /dev/null 2>&1
echo reloaded
"""


def make_reload_command(program: str, pid: int) -> Change:
    """Return the command that reloads a proxy at or below a process, and says so if that has worked."""
    return change_script(_RELOAD, str(pid), program, RELOAD_SIGNALS[program])


def reload_proxy(context: StepContext, host: str, container: str, program: str, pid: int) -> None:
    """Reload a container's proxy, at or below the process ``pid``. One whose old workers go on restarts."""
    if context.do(host, make_reload_command(program, pid)).stdout.strip() != "reloaded":
        context.progress(host, f"{container} restarts, because it does not reload")
        call_ignoring_404(context.engine(host).restart_container, container)

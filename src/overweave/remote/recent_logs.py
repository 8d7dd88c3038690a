"""Reads what a host's engine and its part of the store have said since a run began to change the host."""

from __future__ import annotations

from overweave.core.command import query_script
from overweave.remote.facts.store.service import UNIT, UNIT_FILE

from .undo import NOTES

LATELY = "overweave: what was said in the last 15 s"
"""Separates older lines from recent ones. An engine that can't reach its store says so every 2 s."""
STORE_LOG = "overweave: what the store said"
"""Precedes the log of the store, if the host runs a part of it."""
STORE_ENDED = "overweave: and then it ended"
"""Follows that log if the store ends again and again."""

_SCRIPT = """\
notes=$1 seconds=$2 lately_mark=$3 log_mark=$4 ended_mark=$5 unit_file=$6 unit=$7
began=$(stat -c %Y "$notes/take-back") lately=$(($(date +%s) - 15))
[ "$lately" -gt "${began:-0}" ] || lately=$began
engine() { journalctl -u docker -o cat --no-pager -n 300 "$@" 2> /dev/null; }
inspect() { timeout "$seconds" docker inspect --type container -f "$@" 2> /dev/null; }
container_waits() { inspect '{{.State.Restarting}}' "$store" | grep -q true; }
service_waits() { systemctl show -p SubState "$unit" | grep -q =auto-restart; }
end() { # RESTARTS WAITS: the mark of a store that waits for its next start. It may be at one just now
  [ "$1" != 0 ] || return
  for try in 1 2 3 4; do
    ! "$2" || { printf '\\n%s' "$ended_mark" && return; }
    sleep 1
  done
}
engine --since "@$began" --until "@$lately"
echo "$lately_mark"
engine --since "@$lately"
for store in consul etcd; do
  restarts=$(inspect '{{.RestartCount}}' "$store") || continue
  ended=$(end "$restarts" container_waits)
  echo "$log_mark"
  timeout "$seconds" docker logs --tail 50 "$store" 2>&1 | tail -c 20000
  echo "$ended"
done
[ -e "$unit_file" ] || exit 0
restarts=$(systemctl show -p NRestarts "$unit")
ended=$(end "${restarts#*=}" service_waits)
echo "$log_mark"
# Only what the program says, and not what systemd says about it.
journalctl "_SYSTEMD_UNIT=$unit" -o cat --no-pager -n 50 2> /dev/null | tail -c 20000
echo "$ended"
"""
SINCE_THE_CHANGE = query_script(_SCRIPT, NOTES, "10", LATELY, STORE_LOG, STORE_ENDED, UNIT_FILE, UNIT)
"""Calls of `docker` have a time limit. While systemd listens for an engine and does not start it, they would
wait for ever."""

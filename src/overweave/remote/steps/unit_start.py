"""Starts a unit, and says in the unit's own words why that fails."""

from __future__ import annotations

START_UNIT = """\
own_lines() { # UNIT. By its identifier, too: journald may miss the unit of a process that has ended.
  journalctl -q -o cat --no-pager -n 50 --since "@$since" \\
    "_SYSTEMD_UNIT=$1" + "SYSLOG_IDENTIFIER=$1" + "SYSLOG_IDENTIFIER=${1%.service}" 2> /dev/null |
    uniq | grep .
}
start_unit() { # VERB UNIT SECONDS
  systemctl reset-failed "$2" 2> /dev/null || true
  since=$(date +%s)
  said=$(timeout "$3" systemctl "$1" "$2" 2>&1) && return || status=$?
  # An error shows the last lines only, and those of systemd would push out the unit's.
  journalctl --sync 2> /dev/null || true
  own=$(
    own_lines "$2" || true
    for needed in $(systemctl show -p Requires -p Wants "$2" 2> /dev/null | grep -o 'overweave-[^ ]*'); do
      ! systemctl --quiet is-failed "$needed" || own_lines "$needed" | sed "s/^/$needed: /"
    done
  )
  printf '%s\\n' "${own:-$said}"
  [ "$status" != 124 ] || echo "it was not up after $3 s"
  return "$status"
}
"""
"""Defines the shell function start_unit, which starts a unit and prints its log if that fails. The log of a
failed Overweave unit that it depends on comes last."""

"""Asks systemd about a unit, and does not take its silence for a no."""

from __future__ import annotations

ASK_SYSTEMD = """\
ask_systemd() { # WORDS of `systemctl is-active` or `systemctl show`, which exit with 1 only without an answer
  systemd_tries=0
  while [ $((systemd_tries += 1)) -le 30 ]; do
    systemctl "$@" 2> /dev/null && return || systemd_status=$?
    [ "$systemd_status" = 1 ] && [ -d /run/systemd/system ] || return "$systemd_status"
    sleep 1
  done
  echo "systemd does not answer" >&2
  exit 1
}
"""
"""Defines the shell function ask_systemd. After an upgrade of itself or of the C library, systemd executes
itself anew, and systemctl can't reach it meanwhile. The function waits for that, and else ends the script."""

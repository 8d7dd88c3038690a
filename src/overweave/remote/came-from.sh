# The address that this connection comes from, "" where it can't be told.
came_from() {
  from=${SSH_CONNECTION:-} at=$PPID
  # sudo takes the variable away, but it, or what has started it, has it itself.
  while [ -z "$from" ] && [ "${at:-0}" -gt 1 ]; do
    from=$({ tr '\0' '\n' < "/proc/$at/environ" | sed -n 's/^SSH_CONNECTION=//p'; } 2> /dev/null || true)
    at=$(sed -n 's/^PPid:[^0-9]*//p' "/proc/$at/status" 2> /dev/null || true)
  done
  from=${from%% *}
  case $from in *[!0-9A-Za-z.:%_-]*) from= ;; esac
  printf %s "$from"
}

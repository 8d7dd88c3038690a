# shellcheck shell=bash disable=SC2154 # the script that reads this sets key, known_hosts and addresses
# What the bare scripts share: one multiplexed ssh connection for each host.

scratch=$(mktemp -d)
ssh=(ssh -q -i "$key" -o "UserKnownHostsFile=$known_hosts" -o BatchMode=yes
  -o ControlMaster=auto -o "ControlPath=$scratch/%h" -o ControlPersist=60 -l root)
hang_up() {
  for address in "${addresses[@]}"; do "${ssh[@]}" -O exit "$address" || true; done
  rm -rf "$scratch"
}
trap hang_up EXIT

on() { "${ssh[@]}" "$1" "$2"; }

# each DO ADDRESS...: side by side; fails with the first that fails.
each() {
  local address pid pids=()
  for address in "${@:2}"; do
    "$1" "$address" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid"; done
}

# A master that goes to the background would hold the caller's output open.
connect() { on "$1" true </dev/null >/dev/null 2>&1; }

upload() { on "$1" 'docker load -q' <"$2" >/dev/null; }

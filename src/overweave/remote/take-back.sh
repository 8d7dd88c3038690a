# Takes back the changes that are noted beside this script, the last one first.
# Arguments: when this is, and the unit file that calls it at boot with its link.
# now: restarts the engine if its restart was tried. boot: before the engine starts. engine: once it runs.
# Or what a note calls: see undo-made.sh, which stands before this.
umask 022
# The engine of this host, whatever root has chosen for himself.
unset DOCKER_CONTEXT
export DOCKER_HOST=unix:///var/run/docker.sock
case $1 in
remove | create | leave | forget | start)
  "$@"
  exit
  ;;
esac
notes=$(dirname "$0") unit=$2 link=$3 failed=0
# One at a time: after Ctrl-C twice, or at a boot, another may be at it.
exec 8< "$notes" && flock -w 300 8 || exit 1
[ -e "$0" ] || exit 0
undo() { # KIND
  for entry in $(ls -r "$notes" | grep "\.$1\$"); do
    if sh "$notes/$entry"; then rm -f "$notes/$entry"; else failed=1; fi
  done
}
any() { # KIND
  ls "$notes" | grep -q "\.$1\$"
}
undo_with_engine() { # KIND
  any "$1" || return
  # Of an engine that does not answer nothing is known: what it has may not be taken for gone.
  if timeout 60 docker version > /dev/null 2>&1; then undo "$1"; else failed=1; fi
}
task='index .Config.Labels "com.docker.swarm.task.id"'
alive="{{if not ($task)}}{{.Name}}{{if .State.Paused}}/paused{{end}}{{end}}"
case $1 in
now)
  undo file
  # Units may have been read anew since: a boot unit that was installed is one reason.
  systemctl daemon-reload
  undo service
  if any restart; then
    # What was started since the engine's restart stops with it, too.
    timeout 20 docker ps -q | xargs -r timeout 20 docker inspect --format "$alive" | sed 's#^/##' >> "$notes/ran"
    systemctl reset-failed docker.service docker.socket 2> /dev/null
    # docker.service may take for ever to start and to stop: an engine that hangs would hold this up.
    timeout 30 systemctl stop docker.service || systemctl kill --signal=KILL docker.service
    systemctl reset-failed docker.service 2> /dev/null
    timeout 120 systemctl start docker.service || failed=1
  fi
  if any engine && ! systemctl is-active --quiet docker.service; then
    systemctl reset-failed docker.service docker.socket 2> /dev/null
    timeout 120 systemctl start docker.service || failed=1
  fi
  undo_with_engine engine
  undo_with_engine restart
  undo last
  [ ! -e "$notes/ran" ] || start $(cat "$notes/ran")
  ;;
boot)
  undo file
  systemctl daemon-reload
  undo service
  if any engine; then
    systemd-run --quiet --no-block --unit=overweave-take-back-engine --property=After=docker.service --property=Wants=docker.service \
      sh "$notes/take-back" engine "$unit" "$link"
    exit
  fi
  undo last
  ;;
engine)
  undo_with_engine engine
  undo last
  ;;
esac
# What could not be taken back is tried again by the next run, and at the next boot.
[ "$failed" = 0 ] || exit 1
# At a boot the engine waits for this: a question to it would never be answered. Nor would one to an engine that
# can't start, whose socket still takes connections.
if [ "$1" != boot ] && { timeout 30 docker version > /dev/null 2>&1; [ $? != 124 ]; }; then
  # An engine makes this bridge with the first overlay, and never removes it. One that leaves a swarm in the first
  # seconds forgets what its ingress network has there ("timeout while waiting for ingress network removal", 20.10).
  [ "$(docker info --format '{{.Swarm.LocalNodeState}}' 2> /dev/null)" != inactive ] ||
    docker network disconnect -f docker_gwbridge gateway_ingress-sbox > /dev/null 2>&1
  tries=3 within=86400 remove network docker_gwbridge "$0" > /dev/null 2>&1
  within=86400 remove_namespaces "$0" > /dev/null 2>&1
fi
mv "$notes" "$notes.done" && rm -rf "$link" "$unit" "$notes.done"
rmdir "$(dirname "$notes")" 2> /dev/null
# An earlier try may have failed.
systemctl --quiet reset-failed "${unit##*/}" overweave-take-back-engine.service 2> /dev/null
exit 0

# Holds this host for one run: prints "held", or "busy", from where, and who holds it. Before that "back" if it
# takes back what a run that died has left, and "stuck" if it can't; and "left" if it leaves that alone.
# Also "ending" while such a run's own rollback goes on, "restart" while its engine restart does, and "slow" if that
# takes too long.
# Then a dot for each beat that it hears. Arguments: lock file, one line that says who wants it, seconds
# without a beat after which the run counts as dead, whether the run may change the host (change or look), and
# what takes back what a run has begun and not settled: a script with its arguments.
lock=$1 who=$2 patience=$3 mode=$4
shift 4
umask 077
[ -d "${lock%/*}" ] || mkdir -p "${lock%/*}" || exit
exec 9<> "$lock" || exit
after_rollback() {
  [ -e "$lock.ending" ] || return
  echo ending
  tries=150
  while [ -e "$lock.ending" ] && [ "$((tries -= 1))" -gt 0 ]; do flock -w 1 9 && return; done
  flock -n 9
}
if ! flock -n 9 && ! after_rollback; then
  printf 'busy %s\n' "$(head -c 2000 "$lock.by" | tr '\n' ' ')"
  exit
fi
[ ! -e "$lock.ending" ] || rm -f "$lock.ending"
printf '%s %s\n' "$(came_from)" "$who" > "$lock.by" || exit
take_back() {
  [ ! -e "$1" ] || [ "$mode" = look ] || sh "$@" > /dev/null 2>&1
}
if [ -e "$lock.restart" ] && ! flock -n "$lock.restart" true; then
  echo restart
  flock -w 150 "$lock.restart" true || { rm -f "$lock.restart"; echo slow; }
fi
if [ -e "$1" ]; then
  # Of a run that died together with this host.
  if [ "$mode" = look ]; then echo left; else echo back; fi
  take_back "$@" || echo stuck
fi
echo held
# A byte now and then, from a machine that may lose its power at any moment. "q" is a goodbye.
while beat=$(timeout "$patience" head -c 1) && [ "$beat" = b ]; do printf .; done
# Whoever comes next waits until this is done: the lock is still held. The next holder removes the marker.
[ ! -e "$1" ] || : > "$lock.ending"
take_back "$@"
rm -f "$lock.by"

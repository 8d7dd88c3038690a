# Why the engine's last process ended with an error. Prints nothing if it is up, or was stopped or killed.
# First line: "loops" if it dies at each start and systemd keeps starting it, else "once". Second line: what it said.
state=$(systemctl show "$1" -p ActiveState,SubState,NRestarts | tr '\n' ' ') again='' up=''
case $state in
*ActiveState=active\ * | *ActiveState=reloading*) up=1 ;;
*SubState=auto-restart*) again=1 ;;
*NRestarts=0\ *) ;;
*ActiveState=activating*) again=1 ;;
esac
# An engine whose required unit fails never starts, and docker.socket still accepts calls for it.
if [ ! "$up" ] && journalctl -b -u "$1" -o cat --no-pager -n 3 2> /dev/null | grep -q '^Dependency failed for '; then
  for needed in $(systemctl show "$1" -p Requires --value); do
    # The socket fails only as an effect.
    case $needed in *.socket) continue ;; esac
    # By its journal: each call starts it again, so it is seldom in the state "failed".
    journalctl -b -u "$needed" -o cat --no-pager -n 60 | awk -v unit="$needed" '
      /^Starting / { before = last = ""; next }
      /^(Started|Finished|Mounted) / { cause = ""; next }
      index($0, unit ": Failed with result") == 1 { cause = unit " failed: " before " " last }
      !index($0, unit) && !/^Failed to start / { before = last; last = $0 }
      END { if (cause == "") exit 1; print "loops\n" substr(cause, 1, 2000) }' && exit
  done
fi
# Our call fails as soon as the engine dies, which may be before journald has read its last lines.
timeout 5 journalctl --sync > /dev/null 2>&1
# Only the journal says whether it is up again: it may have ended since its state was read.
# After a fatal error Go prints the stacks of all goroutines.
# With the log drivers journald and syslog, the unit also has the containers' lines, and their secrets.
journalctl -b -o cat --no-pager -n 20000 "_SYSTEMD_UNIT=$1" _TRANSPORT=stdout + _PID=1 "UNIT=$1" 2> /dev/null | awk -v unit="$1" -v again="$again" '
  /^Starting / { fatal = last = ""; next }
  /^Started |Daemon has completed initialization/ { cause = ""; next }
  /: (Succeeded|Deactivated successfully)[.]$/ { cause = fatal = ""; deaths = 0; next }
  index($0, unit ": Main process exited") == 1 {
    cause = fatal != "" ? fatal : /code=exited/ ? last : ""
    deaths = cause == "" ? 0 : deaths + 1
    fatal = last = ""
    next
  }
  fatal == "" && /^(panic|fatal error): |^SIG[A-Z]+: |^time="[^"]*" level=(panic|fatal) / { fatal = $0 }
  !index($0, unit) && !/^(time=|[{]"|See |Run |Usage:|Stopp|Failed to start |[ \t]|$)/ { last = $0 }
  END {
    # systemd may not have noticed the end yet.
    if (fatal != "") cause = fatal
    if (cause != "") print (again && deaths > 1 ? "loops" : "once") "\n" substr(cause, 1, 2000)
  }'

# Writes the files of a systemd unit atomically, and enables it. It does not start the unit.
install_unit() ( # UNIT, then the path and the text of each file
  umask 022
  unit=$1
  shift
  while [ $# -gt 0 ]; do
    [ -d "${1%/*}" ] || mkdir -p "${1%/*}" || exit
    printf %s "$2" > "$1.new" && chmod 644 "$1.new" || exit
    sync "$1.new" 2> /dev/null || true
    mv "$1.new" "$1" || exit
    shift 2
  done
  systemctl --quiet --no-reload enable "$unit" && systemctl daemon-reload
)

# Argument: the name of the image. Makes it from this host's own `sleep`, with its loader and its libraries,
# so it fits the host whatever its architecture. `sleep` needs no `clone3`, which the seccomp filter
# of an old engine forbids to a new libc.
set -eu
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

add() { # FILE PATH-IN-THE-IMAGE
  mkdir -p "$work/root${2%/*}"
  cp -L "$1" "$work/root$2"
  chmod 755 "$work/root$2"
}

# Ubuntu's `sleep` is uutils' multi-call binary of over 10 MB, and GNU's is beside it.
program=$(command -v gnusleep || command -v sleep)
# With RHEL's coreutils-single it is a script for a multi-call binary, which also goes by its own name.
if [ "$(head -c 2 "$program")" = '#!' ]; then
  program=$(sed -n '1s/^#! *\([^ ]*\).*/\1/p' "$program")
fi
add "$program" /bin/sleep

# It fails for a static program. Its lines are "NAME => FILE (ADDRESS)", and "FILE (ADDRESS)" for the loader.
{ LC_ALL=C ldd "$program" 2> /dev/null || :; } | while read -r name arrow file _; do
  case $name:$arrow in
  /*) add "$name" "$name" ;;
  *:'=>') [ ! -f "$file" ] || add "$file" "/lib/$name" ;;
  esac
done

tar -cf "$work/image.tar" -C "$work/root" .
# Through a pipe, since a snap may not read this file. At the socket, whatever context root has chosen.
cat "$work/image.tar" | docker -H unix:///var/run/docker.sock import -c 'ENV LD_LIBRARY_PATH=/lib' - "$1" > /dev/null

# Installs and removes packages with the host's own package manager. packages-own.sh stands before this.
# Arguments: try, install, remove or undo; the list of our packages; the package manager; the packages.
# remove takes all of our packages, undo only those of the install that had the same arguments.
# Exit code 75: another program holds the package lock, and the last line names it. Only undo waits by itself.
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
what=$1 list=$2 manager=$3
shift 3
request=$(echo "$@" | tr ' ' ,)

describe() { # PID
  name=$(cat "/proc/$1/comm" 2> /dev/null) && echo "$name (pid $1)"
}
locking() { # FILE...
  for file; do
    inode=$(stat -L -c %i "$file" 2> /dev/null) || continue
    for pid in $(awk -v inode=":$inode\$" '$4 == "WRITE" && $6 ~ inode { print $5 }' /proc/locks); do
      # Another file system may have the same inode number.
      for open in "/proc/$pid/fd/"*; do [ "$open" -ef "$file" ] && describe "$pid" && return; done
    done
  done
  false
}
named_in() { # PID_FILE...
  for file; do
    pid=$(cat "$file" 2> /dev/null) && [ "$pid" ] && describe "$pid" && return
  done
  false
}
holder() {
  case $manager in
  apt-get) locking /var/lib/dpkg/lock-frontend /var/lib/dpkg/lock /var/cache/apt/archives/lock /var/lib/apt/lists/lock ;;
  pacman)
    [ -e /var/lib/pacman/db.lck ] || return
    describe "$(find /proc/[0-9]*/fd -lname /var/lib/pacman/db.lck 2> /dev/null | sed -n '1s,/proc/\([0-9]*\).*,\1,p')" ||
      echo "a pacman that has ended and left /var/lib/pacman/db.lck"
    ;;
  *)
    named_in /var/lib/dnf/rpmdb_lock.pid /var/cache/dnf/metadata_lock.pid /var/cache/dnf/download_lock.pid \
      /run/yum.pid /run/zypp.pid || locking "$(rpm --eval '%{_dbpath}')/.rpm.lock" /run/dnf/rpmtransaction.lock
    ;;
  esac
}
exit_if_locked() {
  holder && exit 75
  # The holder may have finished since.
  if grep -Eqi 'could not get lock|locked by|unable to lock database|management is locked' "$scratch/said"; then
    echo "another program"
    exit 75
  fi
}
fail() { # With what the package manager has said.
  exit_if_locked
  cat "$scratch/said" >&2
  exit 1
}
run() { "$@" < /dev/null > "$scratch/said" 2>&1; }
apt() { run apt-get -qq -y -o DPkg::Lock::Timeout=5 -o Dpkg::Use-Pty=0 "$@"; }
present() { # PACKAGE
  case $manager in
  apt-get) dpkg-query -W -f '${db:Status-Status}\n' "$1" | grep -Eqv '^(not-installed|config-files)$' ;;
  pacman) pacman -Qq | grep -qxF "$1" ;;
  *) rpm -q "$1" ;;
  esac > /dev/null 2>&1
}
note() { # The packages on standard input that the host does not have yet.
  while read -r package; do present "$package" || echo "$package $request"; done >> "$list" && sync "$list"
}
forget() { # AWK_CONDITION
  awk -v request="$request" -v package="$package" "!($1)" "$list" > "$list.new" && mv "$list.new" "$list"
}

try() { # Whether the package manager gets them, without a trace on the host.
  case $manager in
  apt-get)
    mkdir -p "$scratch/archives/partial" "$scratch/lists/partial"
    set -- --no-install-recommends --no-remove --download-only -o Dir::Cache::archives="$scratch/archives" install "$@"
    apt "$@" && return
    set -- -o Dir::State::lists="$scratch/lists" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= "$@"
    apt -o Dir::State::lists="$scratch/lists" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= update &&
      apt "$@" ;;
  zypper) run zypper --quiet --non-interactive install --dry-run "$@" ;;
  pacman) run pacman --sync --print "$@" ;;
  *)
    case $(readlink -f "$(command -v "$manager")") in *dnf5) into=--setopt=destdir ;; *) into=--downloaddir ;; esac
    run "$manager" -q -y install --downloadonly "$into=$scratch" "$@"
    ;;
  esac || fail
}

install_debs() {
  # apt calls this hook with the archives of its transaction, while it holds the lock and before dpkg starts.
  cat > "$scratch/hook" << 'HOOK'
while read -r archive; do
  package=$(dpkg-deb --show --showformat '${Package}:${Architecture}' "$archive") || exit
  dpkg-query -W -f '${db:Status-Status}\n' "${package%:*}" 2> /dev/null | grep -Eqv '^(not-installed|config-files)$' ||
    echo "$package $2"
done >> "$1" && sync "$1"
HOOK
  set -- -o "DPkg::Pre-Install-Pkgs::=sh $scratch/hook $list $request" --no-install-recommends --no-remove install "$@"
  # Where the lists are old, the mirror may have later versions only.
  apt "$@" || { ! holder > /dev/null && apt update && apt "$@"; } || fail
}
installed_with() { # PACKAGE
  # rpm gives all packages of one transaction the same id, but zypper makes a transaction of each.
  if [ "$manager" = zypper ]; then
    sed -n 's/.*Installing: \([^ ]*\)-[^- ]*-[^- ]* .*/\1/p' "$scratch/said"
  else
    id=$(rpm -q --queryformat '%{INSTALLTID}\n' "$1" | head -n 1)
    rpm -qa --queryformat '%{INSTALLTID} %{NAME}\n' | sed -n "s/^$id //p" | grep -vx gpg-pubkey
  fi
}
install_rpms() {
  rpm -qa --queryformat '%{NAME}\n' | sort -u > "$scratch/before"
  # In case that the power goes in between.
  printf '%s\n' "$@" | note || exit
  case $manager in
  zypper) run zypper --non-interactive install --no-recommends "$@" ;;
  *) run "$manager" -y install "$@" ;;
  esac
  status=$?
  for package; do
    if ! present "$package" || grep 'already installed' "$scratch/said" | grep -qF "$package"; then
      forget '$1 == package && $2 == request'
    elif ! grep -qxF "$package" "$scratch/before"; then
      installed_with "$package" | sort -u | comm -23 - "$scratch/before" | sed "s/\$/ $request/" >> "$list"
    fi
  done
  [ "$status" = 0 ] || fail
}
install_with_pacman() {
  # pacman never waits for its lock, so it installs what it has just announced, or nothing.
  run pacman --sync --needed --print --print-format 'package %n' "$@" || fail
  sed -n 's/^package //p' "$scratch/said" | note || exit
  run pacman --sync --noconfirm --needed "$@" && return
  grep -q 'unable to lock database' "$scratch/said" && forget '$2 == request'
  fail
}

unneeded() { # PACKAGE...
  case $manager in
  apt-get) run dpkg --no-act --remove "$@" ;;
  pacman) run pacman --remove --print "$@" ;;
  *) run rpm --erase --test "$@" ;;
  esac && return
  grep -Eq 'dependency problems|satisfy dependencies|Failed dependencies' "$scratch/said" || fail
  false
}
drop() { # PACKAGE...
  case $manager in
  # Settings that somebody has changed stay, as they do with rpm and pacman.
  apt-get) if dpkg --verify "$@" 2> /dev/null | grep -q '^..5.* c /'; then run dpkg --remove "$@"; else run dpkg --purge "$@"; fi ;;
  pacman) run pacman --remove --noconfirm "$@" ;;
  *) run rpm --erase "$@" ;;
  esac || fail
}
still_present() { for package; do ! present "$package" || echo "$package"; done; }
remove() { # PACKAGE...
  set -- $(still_present "$@")
  [ $# -gt 0 ] || return 0
  if unneeded "$@"; then
    drop "$@"
    return
  fi
  for package; do
    if unneeded "$package"; then
      drop "$package"
      remove "$@"
      return
    fi
  done
  for package; do echo "${package%:*} stays: other packages need it"; done
}
tidy() {
  [ -s "$list" ] || rm -f "$list"
  rmdir "$(dirname "$list")" 2> /dev/null
}

scratch=$(mktemp -d) || exit
trap 'rm -rf "$scratch"' EXIT
trap 'exit 143' TERM
if [ "$what" = undo ]; then
  grep -qs " $request\$" "$list" || exit 0
  for _ in $(seq 120); do holder > /dev/null || break; sleep 1; done
fi
holder && exit 75
case $what in
try | find_docker | install_docker | install_compose | install_buildx)
  "$what" "$@"
  exit
  ;;
install)
  # Also if it fails: no undo looks at an empty list.
  trap 'rm -rf "$scratch"; tidy' EXIT
  mkdir -p "$(dirname "$list")"
  case $manager in
  apt-get) install_debs "$@" ;;
  pacman) install_with_pacman "$@" ;;
  *) install_rpms "$@" ;;
  esac
  ;;
undo)
  remove $(awk -v request="$request" '$2 == request { print $1 }' "$list" | sort -u)
  forget '$2 == request' || exit
  ;;
remove)
  own "$list" > "$scratch/own"
  remove $(cat "$scratch/own")
  for package in $(still_present $(cut -d ' ' -f 1 "$list" 2> /dev/null | grep -vxFf "$scratch/own")); do
    echo "$package stays: nothing shows that Overweave has installed it"
  done
  rm -f "$list"
  ;;
esac
tidy
true

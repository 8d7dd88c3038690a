# Defines `other_engine`, which succeeds if the host has a container engine that docker.service does not run.
# It prints the kind, then what shows it.
dockerd_of() { # root or user: prints the user and the program of such a dockerd, unless it is in a container
  for comm in $(grep -lsx dockerd /proc/[0-9]*/comm); do
    process=${comm%/comm}
    [ "$process/ns/pid" -ef /proc/1/ns/pid ] || continue
    uid=$(awk '$1 == "Uid:" { print $2 }' "$process/status")
    case $1:$uid in
    root:0) readlink "$process/exe" && return ;;
    user:[1-9]*) id -nu "$uid" 2> /dev/null || echo "$uid"; return ;;
    esac
  done
  false
}
other_engine() {
  for file in /etc/systemd/system/snap.docker.dockerd.service /var/lib/snapd/snaps/docker_*.snap; do
    [ ! -e "$file" ] || { echo snap; return; }
  done
  case $(readlink /var/run/docker.sock) in *podman*) echo "podman-docker /var/run/docker.sock"; return ;; esac
  if user=$(dockerd_of user); then echo "rootless $user"; return; fi
  for file in /home/*/.config/systemd/user/docker.service; do
    [ ! -e "$file" ] || { echo "rootless $(stat -c %U "$file")"; return; }
  done
  ! command -v dockerd > /dev/null || return
  client=$(command -v docker)
  started=$(systemctl show docker.service -p ExecStart 2> /dev/null | sed -n 's,.* path=\([^ ]*/dockerd\) .*,\1,p')
  for file in "$(dockerd_of root)" "$started" /usr/local/bin/dockerd /usr/local/sbin/dockerd /opt/bin/dockerd; do
    [ -x "$file" ] || continue
    if [ "$client" ] || [ ! -x "${file%/*}/docker" ]; then echo "path $file"; else echo "path $file ${file%/*}/docker"; fi
    return
  done
  if [ "$client" ] && { readlink -f "$client"; head -c 1000 "$client"; } | grep -aq podman; then
    echo "podman-docker $client"
  elif file=$(command -v podman); then
    echo "podman $file"
  else
    # The flag of a socket that listens.
    grep -Eq ' 00010000 .* (/var)?/run/docker\.sock$' /proc/net/unix && echo socket
  fi
}

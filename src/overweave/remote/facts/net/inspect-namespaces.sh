# Arguments: a mark, "all" or "links", then names of network namespaces in Docker's folder, or patterns of them.
# "" is the host's own namespace, a word that begins with / is a path or a pattern of paths, as in /proc/1234/ns/net,
# and overlay:[ID] means those of overlays. Prints five parts for each that is there, each with the mark after it: name,
# inode and an overlay's network; links with their addresses; neighbours; FDB entries; routes. The last three are empty
# with "links". overlay-namespaces.sh stands before this, and $folder is Docker's.
mark=$1 parts=$2 folder=${folder:?}
shift 2
commands='ip -json -d -s address; printf "\n%s\n" "$0"; ip -json neigh; printf "\n%s\n" "$0"
  bridge -json fdb show; printf "\n%s\n" "$0"; ip -json route; printf "\n%s\n" "$0"'
[ "$parts" = all ] || commands='ip -json -d address; printf "\n%s\n%s\n%s\n%s\n" "$0" "$0" "$0" "$0"'
name() { printf '%s\n' "$1 $(stat -L -c %i "$2")" ${3:+"$3"} "$mark"; }
enter() { # one that went in this moment has its five parts too, or those after it would be misread
  [ -e "$2" ] && name "$@" || return 0
  nsenter --net="$2" sh -c "$commands" "$mark" || printf '%s\n%s\n%s\n%s\n' "$mark" "$mark" "$mark" "$mark"
}
for wanted; do
  case $wanted in
    '') name host /proc/self/ns/net && sh -c "$commands" "$mark" ;;
    overlay:*)
      find_overlay_namespaces "${wanted#*:}" | while read -r path network; do
        enter "${path#"${folder#/var}"/}" "$path" "of $network" < /dev/null
      done ;;
    /*) for path in $wanted; do enter "$path" "$path"; done ;;
    *) for path in "$folder"/$wanted; do enter "${path##*/}" "$path"; done ;;
  esac
done
exit 0

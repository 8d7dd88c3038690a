# Removes the tunnel with its keys, rules and routes. Arguments: its unit, and its folder.
[ ! -e "$2/guard.sh" ] || sh "$2/guard.sh" down
[ ! -e "$2/routes.conf" ] || sh "$2/routes.sh" set < /dev/null
systemctl --quiet --no-reload disable --now "$1" 2> /dev/null
rm -rf "/etc/systemd/system/$1" "$2" || exit
rmdir "$(dirname "$2")" 2> /dev/null
systemctl daemon-reload
systemctl --quiet reset-failed "$1" 2> /dev/null
true

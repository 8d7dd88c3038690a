# Removes the tunnel with its keys, rules and routes. Arguments: its unit, and its folder.
first=overweave-guard-first.service
systemctl --quiet --no-reload disable $first 2> /dev/null
systemctl --quiet --no-reload disable --now "$1" 2> /dev/null
# systemd does not do that for a unit that has failed.
[ ! -e "$2/tunnel.sh" ] || sh "$2/tunnel.sh" down
[ ! -e "$2/guard.sh" ] || sh "$2/guard.sh" down
[ ! -e "$2/routes.conf" ] || sh "$2/routes.sh" set < /dev/null
rm -rf "/etc/systemd/system/$1" /etc/systemd/system/$first "$2" || exit
rmdir "$(dirname "$2")" 2> /dev/null
systemctl daemon-reload
systemctl --quiet reset-failed "$1" $first 2> /dev/null
true

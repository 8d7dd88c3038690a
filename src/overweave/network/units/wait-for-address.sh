# Waits until an interface has an IPv4 address, or until this host has a certain one, for two minutes at most.
# Usage: wait-for-address.sh INTERFACE|ADDRESS
limit=120
case $1 in
[0-9]*.*.*.*) selector=to ;;
*) selector=dev ;;
esac
seconds() {
  cut -d . -f 1 /proc/uptime
}
begin=$(seconds)
waited=
until [ "$(ip -4 -oneline address show "$selector" "$1" 2> /dev/null)" ]; do
  if [ $(($(seconds) - begin)) -ge "$limit" ]; then
    echo "$1 is not there after $limit s: Docker starts without it"
    exit 1
  fi
  [ "$waited" ] || echo "Docker waits until $1 is there, for $limit s at most"
  waited=yes
  sleep 0.2
done
[ ! "$waited" ] || echo "$1 is there after $(($(seconds) - begin)) s"

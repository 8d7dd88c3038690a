# Arguments: port of the replicas, seconds to wait for an answer, number of replicas, then each name and how many
# connections are to be made to each of its addresses. Prints a line for each connection: NAME ADDRESS ANSWER.
# Busybox's applets only.
port=$1 patience=$2 replicas=$3
shift 3

answer() { # ADDRESS
  timeout "$patience" nc -w "$patience" "$1" "$port" < /dev/null 2> /dev/null | head -c 99
}

addresses() {
  nslookup "$1" 2> /dev/null | sed -n '/^Name:/,$s/^Address[^:]*: *\([0-9.]*\).*/\1/p' | sort -u
}

await_replicas() { # NAME: an engine hears of new ones with the next rounds of gossip
  for try in 1 2 3; do
    [ "$(addresses "tasks.$1" | wc -l)" -ge "$replicas" ] && return
    sleep 1
  done
}

while [ $# -gt 1 ]; do
  await_replicas "$1"
  for address in $(addresses "$1"); do
    left=$2
    while [ "$left" -gt 0 ]; do
      left=$((left - 1))
      echo "$1 $address $(answer "$address")" &
    done
  done
  shift 2
done
wait

# shellcheck shell=sh
# In a container: ping each name among the arguments until it answers. The gossip may take over a minute.
end=$(($(date +%s) + 75))
for peer; do
  until ping -c 1 -W 1 "$peer" >/dev/null 2>&1; do
    [ "$(date +%s)" -lt "$end" ] || { echo "$peer does not answer" >&2; exit 1; }
    sleep 0.1
  done
done

# shellcheck shell=bash disable=SC2154,SC2016
# For bare_ssh.sh: the store that Overweave runs. The first three hosts have a server and the others an agent,
# with tokens, a gossip key and certificates.

servers=("${addresses[@]:0:3}")
agents=("${addresses[@]:3}")
read -r management </proc/sys/kernel/random/uuid
read -r agent_token </proc/sys/kernel/random/uuid
read -r engine_token </proc/sys/kernel/random/uuid
gossip_key=$(openssl rand -base64 32)

certify() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 "$@" 2>/dev/null; }

# send_files ADDRESS server|client
send_files() {
  local folder=$scratch/files-$1 role='' master='' join
  mkdir "$folder"
  certify -subj "/CN=$1" -addext "subjectAltName=DNS:$2.dc1.consul" -addext basicConstraints=CA:FALSE \
    -CA "$scratch/ca.pem" -CAkey "$scratch/ca.key" -keyout "$folder/own.key" -out "$folder/own.pem"
  cp "$scratch/ca.pem" "$folder"
  echo "CONSUL_HTTP_TOKEN=$engine_token" >"$folder/engine.env"
  if [ "$2" = server ]; then
    role="\"server\": true, \"bootstrap_expect\": ${#servers[@]}," master="\"master\": \"$management\","
    echo "X-Consul-Token: $management" >"$folder/header"
  fi
  printf -v join '"%s",' "${servers[@]}"
  cat >"$folder/consul.json" <<END
{$role "bind_addr": "$1", "retry_join": [${join%,}], "retry_interval": "2s", "encrypt": "$gossip_key",
"performance": {"raft_multiplier": 1}, "ports": {"serf_wan": -1}, "disable_update_check": true,
"acl": {"enabled": true, "default_policy": "deny", "tokens": {$master "agent": "$agent_token"}},
"ca_file": "/etc/bench/ca.pem", "cert_file": "/etc/bench/own.pem", "key_file": "/etc/bench/own.key",
"verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true}
END
  chmod 700 "$folder"
  tar -C "$folder" -c . | on "$1" 'mkdir /etc/bench && tar -C /etc/bench -x'
  configure "$1" 127.0.0.1
}

run_consul() {
  on "$1" "docker run -d --name consul --net host --restart always -v consul:/consul/data \
    -v /etc/bench:/etc/bench:ro $consul_image agent -ui -config-file=/etc/bench/consul.json" >/dev/null
}

prepare_host() {
  if [[ " ${servers[*]} " = *" $1 "* ]]; then
    send_files "$1" server
    restart "$1"
    upload "$1" "$consul_tar"
    run_consul "$1"
  else
    send_files "$1" client
    upload "$1" "$consul_tar"
  fi
  upload "$1" "$busybox_tar"
}

start_agent() {
  restart "$1"
  run_consul "$1"
}

# A leader knows the management token only a moment after its election.
put() {
  on "$first" 'body=$(cat); for _ in $(seq 300); do
    echo "$body" | curl -sf -H @/etc/bench/header -X PUT -d @- 127.0.0.1:8500/v1/acl/'"$1"' && exit; sleep 0.1
    done; exit 1' <<<"$2" >/dev/null
}

# grant NAME RULES TOKEN
grant() {
  put policy "{\"Name\": \"$1\", \"Rules\": \"${2//\"/\\\"}\"}"
  put token "{\"SecretID\": \"$3\", \"Policies\": [{\"Name\": \"$1\"}]}"
}

# These engines started before their store. A container that joins before they gossip may stay unreachable.
await_gossip() {
  on "$1" "timeout 60 bash -c 'until { : </dev/tcp/$1/7946; } 2>/dev/null; do sleep 0.1; done'"
}

start_same_store() {
  certify -subj /CN=bench -keyout "$scratch/ca.key" -out "$scratch/ca.pem"
  each prepare_host "${addresses[@]}"
  await_leader
  grant agent 'node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }' "$agent_token"
  grant engine 'key_prefix "docker/" { policy = "write" } session_prefix "" { policy = "write" }' "$engine_token"
  each start_agent "${agents[@]}"
  each await_gossip "${addresses[@]}"
}

# Succeeds if a running container has an address on a swarm's overlay that the swarm did not assign. A restart of the
# container corrects that; facts/swarm/unassigned_addresses.py gives the cause.
has_unassigned_address() { # CONTAINER
  requested='{{range .NetworkSettings.Networks}}{{if .EndpointID}}{{.NetworkID}} {{json .IPAMConfig}}{{end}}{{println}}{{end}}'
  timeout 20 docker container inspect --format "$requested" "$1" 2> /dev/null |
    sed -n '/Address":"[0-9a-f:]/d; s/^\([a-z0-9]\{25\}\) .*/\1/p' |
    xargs -r timeout 20 docker network inspect --format '{{.Driver}}' 2> /dev/null | grep -qx overlay
}

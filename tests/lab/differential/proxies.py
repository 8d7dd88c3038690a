"""HAProxy and nginx in front of three replicas, one of which is beside them.

Requests are sent between the steps of a change and not on a timer, and the proxies try the next replica when
one fails. So no request fails on a bridge, however slow the machine is.
"""

from __future__ import annotations

from tests.lab.differential.scenarios import EXTERNAL_DEFAULT_NETWORK
from tests.lab.differential.stage import ELSEWHERE, HERE, THERE, Stage

PLACES = (HERE, THERE, ELSEWHERE)
PROXY = "site-proxy-1"
BURST = 6
"""Requests that each proxy gets at once, at each step of a change."""
REPLICA = """
daemon off; user nobody nogroup; events {}
http {
  access_log off;
  server { listen 80; listen [::]:80; if (-f /tmp/sick) { return 503; } return 200 "$hostname\\n"; }
}
"""
HAPROXY = """
global
  maxconn 100
resolvers docker
  nameserver engine 127.0.0.11:53
  hold valid 1s
defaults
  mode http
  timeout connect 1s
  timeout check 30s
  timeout client 60s
  timeout server 60s
  retries 5
  option redispatch 1
listen api
  bind :8000
  balance roundrobin
  option httpchk
  default-server check inter 1s rise 1 fall 2
  server-template api 3 api:80 resolvers docker resolve-prefer ipv4 init-addr none
"""
NGINX = """
daemon off; user nobody nogroup; events {}
http {
  access_log off;
  proxy_connect_timeout 1s;
  proxy_next_upstream error timeout http_503;
  upstream fixed { server api:80 max_fails=0; }
  server { listen 8001; resolver 127.0.0.11 valid=1s; set $api api; location / { proxy_pass http://$api; } }
  server { listen 8002; resolver 127.0.0.11; set $api api; location / { proxy_pass http://$api; } }
  server { listen 8003; location / { proxy_pass http://fixed; } }
}
"""
PORTS = {
    "HAProxy": 8000,
    "nginx with `valid=`": 8001,
    "nginx with a `resolver` without `valid=`": 8002,
    "nginx without a `resolver`": 8003,
}
RERESOLVING_PROXIES = ("HAProxy", "nginx with `valid=`")
"""The proxies that look the replicas up again within seconds, whatever the TTL."""


def make_compose_service(script: str, **files: str) -> dict[str, object]:
    """Return a Compose service that writes files into /tmp and runs a script."""
    write = "".join(f'echo "$${name}" > /tmp/{name}; ' for name in files)
    environment = {name: text.replace("$", "$$") for name, text in files.items()}
    return {"command": ["sh", "-ec", write + script], "environment": environment}


HEALTH = {"test": "wget -qO /dev/null 127.0.0.1", "interval": "1s", "timeout": "30s", "retries": 1}
COMPOSE_FILE = {
    "services": {
        "api": make_compose_service("exec nginx -c /tmp/nginx", nginx=REPLICA)
        | {"healthcheck": HEALTH, "stop_signal": "SIGQUIT"},
        "proxy": make_compose_service(
            "nginx -c /tmp/nginx & exec haproxy -f /tmp/haproxy", nginx=NGINX, haproxy=HAPROXY
        ),
    },
    "networks": EXTERNAL_DEFAULT_NETWORK,
}


def count_answers(stage: Stage, proxy: str) -> str:
    """Send 30 requests in turn, and return how many each replica has answered."""
    requests = f"for n in $(seq 30); do timeout 10 wget -qO- 127.0.0.1:{PORTS[proxy]}; done"
    return stage.try_inside(PROXY, f"{requests} | sort | uniq -c | awk '{{ print $1 }}' | xargs")


def find_failing(stage: Stage) -> set[str]:
    """Send a burst of requests to each proxy, and return the proxies at which one has failed."""
    ports = " ".join(map(str, PORTS.values()))
    request = "timeout 50 wget -qO /dev/null 127.0.0.1:$port || echo $port"
    script = f"for port in {ports}; do for n in $(seq {BURST}); do ({request}) & done; done; wait"
    failed = stage.try_inside(PROXY, script, failure=ports).split()
    return {proxy for proxy, port in PORTS.items() if str(port) in failed}


def describe_failures(has_failed: bool, bursts: int) -> str:
    """Return the value of an observation. How many requests fail depends on chance, unless none does."""
    return "requests fail" if has_failed else f"0 of {bursts * BURST} fail"


def await_all_replicas(stage: Stage, when: str) -> None:
    """Observe that the proxies use three replicas, as an operator does before the next step."""
    for proxy in RERESOLVING_PROXIES:
        stage.observe(
            f"the replicas that {proxy} uses {when}",
            lambda proxy=proxy: str(len(count_answers(stage, proxy).split())),
            "3".__eq__,
        )


def list_replicas(stage: Stage) -> list[tuple[int, str]]:
    """Return the place and the id of each replica."""
    listing = "docker ps -q --filter label=com.docker.compose.service=api"
    found = {name: place for place in reversed(PLACES) for name in stage.do(place, listing).split()}
    return sorted((place, name) for name, place in found.items())


def count_addresses(stage: Stage, container: str) -> str:
    return stage.try_inside(container, "dig +short api | wc -l | sed 's/$/ of 3 addresses/'")


def start_proxies(stage: Stage) -> None:
    stage.run(HERE, "observer")
    stage.compose_up("site", COMPOSE_FILE, {"api": PLACES}, options="--no-deps --wait")
    # nginx keeps the addresses that it finds when it starts.
    stage.observe(
        "three healthy replicas", lambda: count_addresses(stage, "observer"), "3 of 3 addresses".__eq__
    )
    stage.compose_up("site", COMPOSE_FILE, {"proxy": [HERE]})
    stage.observe(
        "the spread of HAProxy's requests", lambda: count_answers(stage, "HAProxy"), "10 10 10".__eq__
    )
    await_all_replicas(stage, "at first")
    stage.observe("the proxies that fail at first", lambda: str(sorted(find_failing(stage))), "[]".__eq__)


def unhealthy_local_replica(stage: Stage) -> None:
    place, replica = list_replicas(stage)[0]

    def await_health(status: str) -> None:
        command = f"docker inspect -f '{{{{.State.Health.Status}}}}' {replica}"
        stage.observe(f"the replica is {status}", lambda: stage.do(place, command), status.__eq__)

    stage.do(place, f"docker exec {replica} touch /tmp/sick")
    await_health("unhealthy")
    stage.observe(
        "HAProxy's spread without that replica", lambda: count_answers(stage, "HAProxy"), "15 15".__eq__
    )
    failing = find_failing(stage)
    for proxy in PORTS:
        stage.observe_once(f"an unhealthy replica beside {proxy}", describe_failures(proxy in failing, 1))
    assert stage.wanted is not None or not failing, f"on the bridge, requests fail at {failing}"
    stage.observe(
        "the name of three replicas, of which one is unhealthy", lambda: count_addresses(stage, PROXY)
    )
    stage.do(place, f"docker exec {replica} rm /tmp/sick")
    await_health("healthy")
    await_all_replicas(stage, "after the recovery")


def rolling_restart(stage: Stage) -> None:
    """Runs alone, because another container could take the address of a stopped replica."""
    failing: set[str] = set()
    kept = set()
    for number, (place, replica) in enumerate(list_replicas(stage), start=1):
        stage.places[replica] = place
        address = stage.address(replica)
        stage.do(place, f"docker stop {replica}")
        failing |= find_failing(stage)
        stage.do(place, f"docker start {replica}")
        failing |= find_failing(stage)
        await_all_replicas(stage, f"after restart {number}")
        kept.add("kept" if stage.address(replica) == address else "changes")
    stage.observe_once("the address of a container after a restart", " or ".join(sorted(kept)))
    for proxy in PORTS:
        stage.observe_once(
            f"a rolling restart behind {proxy}", describe_failures(proxy in failing, 2 * len(PLACES))
        )
    assert stage.wanted is not None or not failing, f"on the bridge, requests fail at {failing}"


STEPS = (start_proxies, unhealthy_local_replica, rolling_restart)
"""The steps in order. Each continues from the state that the previous one left."""

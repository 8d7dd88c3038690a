"""What containers do with the network options of `docker run` and Compose.

These scenarios run at the same time, so each has names of its own. They share the containers `client`, which
is HERE, and `server`, which is THERE. A scenario states no expected values: the bridge supplies them.
"""

from __future__ import annotations

from collections.abc import Callable

from tests.lab.differential.clients import IMAGE
from tests.lab.differential.stage import (
    ATTACHED,
    ELSEWHERE,
    HERE,
    LABEL,
    NETWORK,
    NO_ANSWER,
    NOT_FOUND,
    REFUSED,
    THERE,
    Stage,
)

Scenario = Callable[[Stage], None]
SCENARIOS: list[Scenario] = []
OUTSIDE_RESOLVER = (
    "dnsmasq --keep-in-foreground --user=root --pid-file= --no-resolv --no-hosts --bind-interfaces "
    "--local=/#/ --host-record=www.outside.test,192.0.2.80 --host-record=taken.outside.test,192.0.2.81 "
    "--host-record=nas.corp.test,192.0.2.82 --address=/wildcard.test/192.0.2.99 "
    "--mx-host=outside.test,www.outside.test --txt-record=outside.test,hello"
)
"""The name server of all hosts. Nothing connects to the addresses that it gives."""
OUTSIDE_HOST = "host3"
EXTERNAL = {NETWORK: {"external": True}}
EXTERNAL_DEFAULT_NETWORK = {"default": {"name": NETWORK, "external": True}}
UDP_ECHO = "socat -b 65000 UDP4-RECVFROM:7,fork PIPE &"
WEB = "exec httpd -f -h /www"


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


def start_shared_containers(stage: Stage) -> None:
    stage.run(HERE, "client")
    aliases = "--network-alias www --network-alias www.shop.test --network-alias Mixed_Case"
    stage.run(THERE, "server", f"{ATTACHED} {aliases} -p 8080:80 -p 8007:7/udp", f"{UDP_ECHO} {WEB}")
    stage.fetch("a request by container name", "client", "server")


def create_private_network(stage: Stage, place: int, name: str, options: str = "") -> str:
    """Create a bridge on one host, and return the option that attaches a container to it."""
    stage.do(place, f"docker network create --label {LABEL} {options} {name}")
    return f"--network {name}"


def make_udp_echo_script(target: str, size: int = 5) -> str:
    """Return a script that prints the size of a UDP echo, and fails without one."""
    send = f"head -c {size} /www/large > /tmp/$$; socat -b 65000 -t 2 - UDP4:{target} < /tmp/$$"
    return f"{send} | wc -c | grep -vx 0"


# Names


@scenario
def names_and_aliases(stage: Stage) -> None:
    for what, name in {
        "a container name": "server",
        "a name with its network": f"server.{NETWORK}",
        "a name in upper case": "SERVER",
        "a name with a final dot": "server.",
        "a short id": stage.inspect("server", ".Id")[:12],
        "an alias": "www",
        "an alias in mixed case": "mixed_case",
        "an alias with dots": "www.shop.test",
        "an alias with dots and its network": f"www.shop.test.{NETWORK}",
        "the container's own name": "client",
    }.items():
        stage.resolve(what, "client", name)
    stage.resolve("an unknown name", "client", "nobody", works=False)


@scenario
def host_names(stage: Stage) -> None:
    stage.run(THERE, "mq.shop", f"{ATTACHED} --hostname cache.shop.test")
    stage.run(ELSEWHERE, "postfix", f"{ATTACHED} --hostname mail --domainname shop.test")
    stage.resolve("a container name with a dot", "client", "mq.shop")
    stage.resolve("a host name with dots", "client", "cache.shop.test")
    stage.resolve("the first label of a host name", "client", "cache", works=False)
    stage.resolve("a host name", "client", "mail")
    stage.dig("a host name with its --domainname", "client", "mail.shop.test")
    stage.dig("the PTR record of a name with a dot", "client", f"-x {stage.address('mq.shop')}")


@scenario
def record_types(stage: Stage) -> None:
    stage.dig("an A record", "client", "server A")
    stage.dig("an AAAA record", "client", "server AAAA")
    stage.dig("an A record over TCP", "client", "+tcp server")
    stage.dig("an A record without EDNS", "client", "+noedns server")
    stage.dig("an MX record of a container", "client", "server MX")
    stage.dig("a PTR record", "client", f"-x {stage.address('server')}")
    stage.see("a reverse lookup by glibc", "client", f"getent hosts {stage.address('server')} | xargs")
    statuses = "for type in TXT SRV HTTPS; do dig server $type | grep -o 'status: [A-Z]*'; done"
    stage.see("TXT, SRV and HTTPS records of a container", "client", f"{statuses} | cut -c 9- | sort -u")
    stage.see("the TTL of an address", "client", "dig +noall +answer server | awk '{ print $2, \"s\" }'")


@scenario
def outside_names(stage: Stage) -> None:
    stage.resolve("an outside name", "client", "www.outside.test")
    stage.dig("an outside name over TCP", "client", "+tcp www.outside.test")
    stage.dig("an outside MX record", "client", "outside.test MX")
    stage.dig("an outside TXT record", "client", "outside.test TXT")
    stage.dig("an outside PTR record", "client", "-x 192.0.2.80")
    stage.dig("an unknown outside name", "client", "nobody.outside.test")


@scenario
def resolver_options(stage: Stage) -> None:
    outside = stage.bed.lab.host(OUTSIDE_HOST).address
    for number, options in enumerate(
        (
            "--dns-opt ndots:1",
            "--dns-opt ndots:5 --dns-search corp.test",
            "--dns-opt use-vc",
            "--dns-search wildcard.test --dns-opt single-request --dns-opt edns0",
            "--dns OUTSIDE --dns-search .",
        )
    ):
        name = stage.run(HERE, f"options{number}", f"{ATTACHED} {options.replace('OUTSIDE', outside)}")
        stage.resolve(f"a container name with {options}", name, "server")
        stage.resolve(f"an outside name with {options}", name, "www.outside.test")
    stage.resolve("a short outside name with --dns-search", "options1", "nas")


@scenario
def name_server_in_a_container(stage: Stage) -> None:
    outside = stage.bed.lab.host(OUTSIDE_HOST).address
    dnsmasq = "exec dnsmasq --keep-in-foreground --user=root --pid-file= --no-resolv --no-hosts"
    filtering = f"{dnsmasq} --domain-needed --server={outside} --host-record=printer.home.test,192.0.2.7"
    stage.run(HERE, "pihole", command=filtering)
    stage.run(ELSEWHERE, "forwarder", command=f"{dnsmasq} --server=127.0.0.11")
    for where, place in (("beside it", HERE), ("on another host", THERE)):
        name = stage.run(place, f"pihole-user{place}", f"{ATTACHED} --dns {stage.address('pihole')}")
        stage.resolve(f"a container name with --dns of a container {where}", name, "forwarder")
        stage.resolve(f"a name of the --dns container {where}", name, "printer.home.test")
    stage.resolve("a container name in a container that listens on port 53", "pihole", "server")
    stage.dig("a container name through a forwarding container", "client", "@forwarder server")


@scenario
def extra_hosts(stage: Stage) -> None:
    options = "--add-host www:192.0.2.5 --add-host host.docker.internal:host-gateway"
    name = stage.run(THERE, "with-hosts", f"{ATTACHED} {options}")
    stage.resolve("a container name beside --add-host", name, "client")
    stage.resolve("an alias that --add-host overrides", name, "www")
    stage.see("a port at host-gateway", name, "timeout 5 wget -qO- host.docker.internal:8080/large | wc -c")


@scenario
def links(stage: Stage) -> None:
    name = stage.run(HERE, "linked", f"{ATTACHED} --link server:backend")
    stage.resolve("the target of --link", name, "server")
    stage.resolve("the alias of --link", name, "backend")
    stage.resolve("the alias of another container's --link", "client", "backend", works=False)


@scenario
def same_name_on_two_networks(stage: Stage) -> None:
    stage.run(THERE, "shared-twin", f"{ATTACHED} --network-alias twin")
    for network, order in (("early", "before"), ("private", "after")):
        private = create_private_network(stage, HERE, network)
        stage.run(HERE, f"{network}-twin", f"{private} --network-alias twin")
        name = stage.run(HERE, f"{network}-asker", f"{private} {ATTACHED}")
        stage.resolve(f"NAME.NETWORK beside a network that sorts {order} it", name, f"twin.{NETWORK}")
        stage.resolve(f"a name that is also on a network that sorts {order} it", name, "twin")
        stage.resolve(f"a name that is only on a network that sorts {order} it", name, f"{network}-twin")


@scenario
def unrelated_containers(stage: Stage) -> None:
    stage.run(THERE, "nas", f"{ATTACHED} --network-alias taken.outside.test")
    stage.resolve("a name that the LAN has too", "client", "nas")
    stage.resolve("an alias that is also a public name", "client", "taken.outside.test")
    private = create_private_network(stage, HERE, "unrelated")
    for where, name, options in (
        ("another network", "stranger", private),
        ("the default bridge", "legacy", ""),
    ):
        stage.run(HERE, name, f"{options} --dns-search corp.test")
        stage.resolve(f"a container name from {where}", name, "server", works=False)
        stage.see(f"a LAN name from {where}", name, "glibc-lookup nas", NOT_FOUND)
        stage.resolve(f"a public name from {where}", name, "taken.outside.test")
        stage.fetch(f"a request by address from {where}", name, stage.address("server"), works=False)
    stage.resolve("the name of a container on another network", "client", "stranger", works=False)
    lookup = "getent ahostsv4 taken.outside.test | awk 'NR == 1 { print $1 }'"
    stage.observe("a public name on the host", lambda: stage.try_on_host(HERE, lookup, NOT_FOUND))


@scenario
def the_host_as_a_client(stage: Stage) -> None:
    lookup = "getent hosts server > /dev/null; echo found"
    request = f"curl -sf -m 3 -o /dev/null http://{stage.address('server')}/large; echo answered"
    listing = f'docker network inspect {NETWORK} | grep -q \'"Name": "server"\'; echo listed'
    stage.observe(
        "a container's name, looked up on a host",
        lambda: stage.try_on_host(HERE, lookup, NOT_FOUND),
        NOT_FOUND.__eq__,
    )
    name = stage.run(HERE, "on-the-host", "--network host", "exec sleep 1d")
    lookup_inside = "glibc-lookup server > /dev/null; echo found"
    stage.see("a container's name with `--network host`", name, lookup_inside, NOT_FOUND, works=False)
    stage.observe(
        "a request from a host to a container's address", lambda: stage.try_on_host(HERE, request, NO_ANSWER)
    )
    stage.observe(
        "another host's container in `docker network inspect`",
        lambda: stage.try_on_host(HERE, listing, NOT_FOUND),
    )


# Several networks


@scenario
def first_packet(stage: Stage) -> None:
    private = create_private_network(stage, HERE, "batch")
    for networks, options in (("one network", ATTACHED), ("two networks", f"{private} {ATTACHED}")):
        job = (
            f"docker run --rm {options} {IMAGE} sh -c 'musl-lookup server && wget -qO- server/large | wc -c'"
        )
        result = stage.try_on_host(HERE, job.replace("wget", "timeout 20 wget"), NO_ANSWER)
        assert stage.wanted is not None or result != NO_ANSWER
        stage.observe_once(f"the first lookup and request of a job with {networks}", result)


@scenario
def connect_and_disconnect(stage: Stage) -> None:
    name = stage.run(ELSEWHERE, "latecomer", options="")
    stage.do(ELSEWHERE, f"docker network connect --alias late.shop.test {NETWORK} {name}")
    stage.fetch("a request from a container that was connected later", name, "server")
    stage.fetch("a request to the alias of `network connect`", "client", "late.shop.test")
    stage.do(ELSEWHERE, f"docker network disconnect {NETWORK} {name}")
    stage.resolve("the name of a disconnected container", "client", name, works=False)
    stage.resolve("a container name in a disconnected container", name, "server", works=False)
    stage.do(ELSEWHERE, f"docker network connect {NETWORK} {name}")
    stage.fetch("a request from a container that was connected again", name, "server")


@scenario
def gateway_priority(stage: Stage) -> None:
    create_private_network(stage, ELSEWHERE, "uplink")
    name = stage.run(ELSEWHERE, "prioritised", f"--network name=uplink,gw-priority=10 {ATTACHED}")
    stage.fetch("a request when another network has gw-priority", name, "server")
    stage.see(
        "the source of the default route with gw-priority",
        name,
        "ip route get 192.0.2.1 | grep -o 'src [^ ]*'",
    )


@scenario
def strict_reverse_path_filter(stage: Stage) -> None:
    private = create_private_network(stage, ELSEWHERE, "front")
    name = stage.run(ELSEWHERE, "strict", f"{private} {ATTACHED} --sysctl net.ipv4.conf.all.rp_filter=1")
    stage.fetch("a request to a container with two networks and strict rp_filter", "client", name)
    stage.fetch("a request from a container with two networks and strict rp_filter", name, "server")


@scenario
def internal_second_network(stage: Stage) -> None:
    private = create_private_network(stage, ELSEWHERE, "back", "--internal")
    name = stage.run(ELSEWHERE, "two-tiers", f"{private} {ATTACHED}")
    stage.fetch("a request from a container that also has an internal network", name, "server")
    stage.resolve(
        "an outside name in a container that also has an internal network", name, "www.outside.test"
    )


# Settings of a container


@scenario
def restricted_container(stage: Stage) -> None:
    limits = "--cap-drop ALL --user 65534 --read-only --security-opt no-new-privileges --init"
    name = stage.run(ELSEWHERE, "restricted", f"{ATTACHED} {limits}")
    stage.fetch("a request from a container without root and capabilities", name, "server")
    stage.fetch("a request to a container without root and capabilities", "client", name)


@scenario
def shared_namespace(stage: Stage) -> None:
    name = stage.run(HERE, "sidecar", "--network container:client", "exec sleep 1d")
    stage.fetch("a request with --network container:", name, "server")
    command = stage.run_command("far-sidecar", "--network container:server", "exec sleep 1d")
    stage.observe_once(
        "`--network container:` or `network_mode: service:` with a container of another host",
        stage.try_on_host(HERE, f"{command}; echo started", REFUSED),
    )


@scenario
def mac_address(stage: Stage) -> None:
    name = stage.run(ELSEWHERE, "licensed", f"{ATTACHED} --mac-address 02:00:00:12:34:56")
    stage.fetch("a request to a container with --mac-address", "client", name)
    stage.see("the container's own --mac-address", name, "cat /sys/class/net/eth0/address")
    neighbour = f"grep '^{stage.address(name)} ' /proc/net/arp | awk '{{ print $4 }}'"
    stage.see("the MAC address of a container on another host", "client", neighbour, NOT_FOUND)


@scenario
def static_address(stage: Stage) -> None:
    address = stage.unused_address(THERE, 0)
    stage.run(THERE, "fixed", f"{ATTACHED} --ip {address}")
    stage.fetch("a request to an address from --ip", "client", address)
    stage.do(THERE, "docker rm -f fixed")
    move = f"docker rm -f moved > /dev/null; {stage.run_command('moved', f'{ATTACHED} --ip {address}')}"
    stage.observe(
        "the same `--ip` on another host",
        lambda: stage.try_on_host(ELSEWHERE, f"{move}; echo started", REFUSED),
    )


@scenario
def link_local_address(stage: Stage) -> None:
    stage.run(THERE, "link-local-server", f"{ATTACHED} --link-local-ip 169.254.7.1")
    name = stage.run(HERE, "link-local-client", f"{ATTACHED} --link-local-ip 169.254.7.2")
    stage.fetch("a request by name between containers with --link-local-ip", name, "link-local-server")
    request = "timeout 3 wget -qO /dev/null 169.254.7.1/cgi-bin/who; echo answered"
    stage.see("a request to an address from `--link-local-ip`", name, request)


@scenario
def duplicate_container_name(stage: Stage) -> None:
    stage.run(THERE, "singleton")
    stage.observe_once(
        "a container name that another host has",
        stage.try_on_host(ELSEWHERE, f"{stage.run_command('singleton')}; echo accepted", REFUSED),
    )


# Packets


@scenario
def published_ports(stage: Stage) -> None:
    host = stage.host_address(THERE)
    request = f"timeout 5 wget -qO- {host}:8080/cgi-bin/who | cut -d ' ' -f 1"
    for container, where in (("client", "another container"), ("server", "the container itself")):
        stage.see(f"a published TCP port from {where}", container, request)
        stage.see(f"a published UDP port from {where}", container, make_udp_echo_script(f"{host}:8007"))
    for place, address, where in ((THERE, "127.0.0.1", "loopback"), (ELSEWHERE, host, "a host")):
        curl = f"curl -sf -m 5 http://{address}:8080/large | wc -c | grep -vx 0"
        stage.observe(
            f"a published port from {where}", lambda p=place, c=curl: stage.try_on_host(p, c, NO_ANSWER)
        )


@scenario
def exposed_ports(stage: Stage) -> None:
    name = stage.run(ELSEWHERE, "exposed", f"{ATTACHED} --expose 80 --publish-all")
    port = stage.do(ELSEWHERE, f"docker port {name} 80").rpartition(":")[2]
    request = f"timeout 5 wget -qO- {stage.host_address(ELSEWHERE)}:{port}/cgi-bin/who | cut -d ' ' -f 1"
    stage.see("a port from --expose and --publish-all", "client", request)


@scenario
def large_packets(stage: Stage) -> None:
    stage.see("a download of 2 MB", "client", "timeout 30 wget -qO- server/large | md5sum")
    stage.see("a UDP datagram of 20 kB", "client", make_udp_echo_script("server:7", 20000))
    stage.see("a ping of 8 kB", "client", "ping -c 1 -W 3 -s 8000 server | grep -o '1 packets received'")
    stage.see("the MTU", "client", "cat /sys/class/net/eth0/mtu")


@scenario
def multicast_and_broadcast(stage: Stage) -> None:
    listen = "exec socat -u UDP4-RECV:5353,ip-add-membership=239.1.2.3:eth0 CREATE:/tmp/heard"
    name = stage.run(ELSEWHERE, "listener", command=listen)

    def send(word: str, target: str) -> str:
        stage.try_inside("client", f"echo {word} | socat -u - UDP4-DATAGRAM:{target},so-bindtodevice=eth0")
        return stage.try_inside(name, f"sleep 0.5; grep -q {word} /tmp/heard; echo arrives", "lost")

    stage.observe("a unicast datagram", lambda: send("unicast", "listener:5353"), "arrives".__eq__)
    stage.observe("multicast", lambda: send("multicast", "239.1.2.3:5353"), "arrives".__eq__)
    stage.observe("broadcast", lambda: send("broadcast", "255.255.255.255:5353,broadcast"), "arrives".__eq__)


# The life of a container


@scenario
def rename(stage: Stage) -> None:
    stage.run(ELSEWHERE, "old-name", f"{ATTACHED} --network-alias kept-alias")
    stage.resolve("a name before `docker rename`", "client", "old-name")
    is_refused = stage.try_on_host(ELSEWHERE, "docker rename old-name new-name", REFUSED) == REFUSED
    script = "for n in old-name new-name kept-alias; do ! musl-lookup $n > /dev/null || echo $n; done"
    stage.observe(
        "the names after `docker rename`",
        lambda: REFUSED if is_refused else stage.try_inside("client", f"{script} | xargs"),
        "new-name kept-alias".__eq__,
    )
    if is_refused:
        # The container has lost its name in the attempt, which `check` rightly reports.
        stage.do(ELSEWHERE, "docker rm -f old-name")


@scenario
def pause_restart_and_stop(stage: Stage) -> None:
    stage.run(ELSEWHERE, "mortal", f"{ATTACHED} --network-alias steady")
    stage.resolve("an alias before `docker pause`", "client", "steady")
    stage.do(ELSEWHERE, "docker pause mortal")
    stage.resolve("the name of a paused container", "client", "mortal")
    stage.do(ELSEWHERE, "docker unpause mortal; docker restart mortal")
    stage.fetch("a request to a restarted container", "client", "mortal")
    stage.fetch("a request from a restarted container", "mortal", "server")
    stage.do(ELSEWHERE, "docker stop mortal")
    stage.resolve("the name of a stopped container", "client", "mortal", works=False)
    stage.run(THERE, "successor", f"{ATTACHED} --network-alias steady")
    stage.fetch("a request to an alias that has moved to another host", "client", "steady")


@scenario
def replicas_that_are_not_healthy_yet(stage: Stage) -> None:
    """The members of a cluster have to find each other before any of them is healthy."""
    options = f"{ATTACHED} --network-alias members --health-cmd false --health-interval 1h"
    stage.run(HERE, "member1", options)
    stage.run(THERE, "member2", options)
    stage.resolve("an alias whose containers are all starting", "member1", "members")


# Compose


@scenario
def compose_project_names(stage: Stage) -> None:
    """Docker gives the default route to the network whose name sorts first."""
    for project in ("blog", "shop"):
        front, back = f"{project}-front", f"{project}-back"
        service = {"networks": ["default", NETWORK]}
        file = {"services": {front: service, back: service}, "networks": EXTERNAL}
        stage.compose_up(project, file, {front: [HERE], back: [ELSEWHERE]})
        stage.fetch(f"a request from project {project} with two networks", f"{project}-{front}-1", "server")
        request = f"timeout 5 wget -qO- {back}/cgi-bin/who | cut -d ' ' -f 1"
        stage.see(f"a request within project {project} with two networks", f"{project}-{front}-1", request)
    lookup = "glibc-lookup shop-back.shop_default > /dev/null; echo found"
    stage.see(
        "another host's service on a network that Compose creates", "shop-shop-front-1", lookup, NOT_FOUND
    )


@scenario
def compose_options(stage: Stage) -> None:
    endpoint = {
        "aliases": ["xmpp.meet.test"],
        "mac_address": "02:00:00:65:43:21",
        "interface_name": "fleet0",
        "priority": 10,
        "driver_opts": {"com.docker.network.endpoint.sysctls": "net.ipv4.conf.IFNAME.rp_filter=1"},
    }
    services = {
        "prosody": {"networks": {"default": {}, NETWORK: endpoint}, "hostname": "chat", "expose": [80]},
        "exporter": {"network_mode": "service:prosody", "command": "sleep 1d"},
        "jicofo": {
            "networks": [NETWORK],
            "links": ["prosody:xmpp"],
            "external_links": ["server:legacy-server", "www:storefront"],
            "extra_hosts": ["billing=192.0.2.6"],
            "dns_search": ["corp.test"],
            "dns_opt": ["ndots:2"],
        },
    }
    places = {"prosody": [ELSEWHERE], "exporter": [ELSEWHERE], "jicofo": [HERE]}
    stage.compose_up("meet", {"services": services, "networks": EXTERNAL}, places)
    asker = "meet-jicofo-1"
    stage.fetch("a request to a service with interface_name and driver_opts", asker, "prosody")
    stage.fetch("a request with network_mode: service:", "meet-exporter-1", "server")
    stage.resolve("a Compose container's name", asker, "meet-prosody-1")
    stage.resolve("a Compose alias with dots", asker, "xmpp.meet.test")
    stage.resolve("a Compose hostname", asker, "chat")
    stage.resolve("a name of extra_hosts", asker, "billing")
    stage.resolve("the alias of `external_links:`", asker, "legacy-server")
    stage.resolve("`external_links:` to an alias", asker, "storefront")
    stage.resolve("the alias of `links:` to a service on another host", asker, "xmpp")


@scenario
def compose_addresses(stage: Stage) -> None:
    address = stage.unused_address(THERE, 1)
    service = {
        "container_name": "ledger",
        "hostname": "books",
        "domainname": "office.test",
        "dns": [stage.bed.lab.host(OUTSIDE_HOST).address],
        "ports": ["8081:80"],
        "networks": {"default": {"gw_priority": 10}, NETWORK: {"ipv4_address": address}},
    }
    stage.compose_up("tax", {"services": {"accounts": service}, "networks": EXTERNAL}, {"accounts": [THERE]})
    stage.places["ledger"] = THERE
    stage.fetch("a request to a container_name", "client", "ledger")
    stage.fetch("a request to an ipv4_address", "client", address)
    stage.fetch("a request from a service with gw_priority and dns", "ledger", "client")
    request = f"timeout 5 wget -qO- {stage.host_address(THERE)}:8081/cgi-bin/who | cut -d ' ' -f 1"
    stage.see("a port that Compose publishes on a service with two networks", "client", request)


@scenario
def compose_dependencies(stage: Stage) -> None:
    file = {
        "services": {"store": {}, "till": {"depends_on": ["store"]}},
        "networks": EXTERNAL_DEFAULT_NETWORK,
    }
    count = "dig +short store | wc -l | sed 's/$/ running/'"
    stage.compose_up("pos", file, {"store": [THERE]})
    stage.compose_up("pos", file, {"till": [HERE]})
    stage.resolve("a dependency with --no-deps", "pos-till-1", "store")
    stage.compose_up("pos", file, {"till": [HERE]}, options="")
    stage.see("a service of `depends_on:` that runs on another host", "pos-till-1", count)


@scenario
def compose_scale(stage: Stage) -> None:
    file = {"services": {"worker": {}}, "networks": EXTERNAL_DEFAULT_NETWORK}
    stage.compose_up("jobs", file, {"worker": [HERE, THERE, THERE, ELSEWHERE]})
    stage.resolve("all replicas of a service", "client", "worker")
    stage.resolve("all replicas, from one of them", "jobs-worker-1", "worker")
    stage.dig("all replicas over TCP", "client", "+tcp worker")
    questions = " ".join(["worker"] * 100)
    rotation = f"dig +short {questions} | awk 'NR % 4 == 1' | sort -u | wc -l"
    stage.observe(
        "the replicas that come first in an answer", lambda: stage.try_inside("client", rotation), "4".__eq__
    )
    stage.compose_up("jobs", file, {"worker": [HERE, THERE, ELSEWHERE]})
    stage.resolve("the replicas after scaling down", "client", "worker")


@scenario
def postgresql(stage: Stage) -> None:
    rules = (
        "host all postgres all trust",
        f"host all by_name client.{NETWORK} trust",
        "host all by_subnet samenet trust",
        "host all by_range 10.211.0.0/16 trust",
    )
    command = f"""
        initdb --no-sync --username postgres /tmp/data
        printf '%s\\n' {" ".join(f'"{rule}"' for rule in rules)} > /tmp/data/pg_hba.conf
        for user in by_name by_subnet by_range; do echo "create user $user"; done |
            postgres --single -D /tmp/data -F postgres
        exec postgres -D /tmp/data -F -h 0.0.0.0 -k /tmp
    """
    stage.run(ELSEWHERE, "postgres", f"{ATTACHED} --user 65534", command)
    for what, user in {
        "the client address that PostgreSQL sees": "postgres",
        "a host name in pg_hba.conf": "by_name",
        "the network's range in pg_hba.conf": "by_range",
        "`samenet` in PostgreSQL's pg_hba.conf": "by_subnet",
    }.items():
        query = f"PGCONNECT_TIMEOUT=10 psql -h postgres -U {user} -Atc 'select inet_client_addr()' postgres"
        stage.see(what, "client", query, REFUSED)

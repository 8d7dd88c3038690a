"""Slices that are announced by BGP. The last host is the site's router, with Debian's BIRD."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import contextmanager

import pytest
from tests.lab import birds, routed, swarms
from tests.lab.birds import ELSEWHERE, HOSTS_AS, OFFICE, OFFICE6, ROUTER_AS, wait_for_bgp_routes
from tests.lab.host_state import diff_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.policies import (
    find_policy_mismatches,
    make_nsenter_prefix,
    make_python_command,
    start_echo_server,
)
from tests.lab.routed import LAN, get_container_address

from overweave.agent.model.routed_config import parse_routed_config
from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
DESK, DESK6, STRANGER = "192.0.2.2", "2001:db8:1::2", "198.51.100.2"
UNIT, PASSWORD = "overweave-bgp", "it's $ecret; 100%"
ONE_PORT_POLICY = [{"to": {"name": "app"}, "allow": [{"from": {"range": OFFICE}, "ports": ["tcp/81"]}]}]
CONNECT_TO_BGP_PORT = """\
import socket, sys
socket.setdefaulttimeout(1)
print(socket.socket().connect_ex((sys.argv[1], 179)) == 0)
"""
LIST_PACKAGES = "dpkg-query -W -f '${Package} ${db:Status-Abbrev}\\n' 2> /dev/null || rpm -qa"


class BgpSite:
    """A lab whose last host is a BGP router and whose other hosts are the fleet."""

    def __init__(self, bed):
        self.bed = bed
        *self.fleet, self.router = (host.name for host in bed.hosts)
        self.at = bed.lab.host(self.router).address
        self.bgp = {"as": HOSTS_AS, "routers": [{"address": self.at, "as": ROUTER_AS}], "admit": [OFFICE]}

    def want(self, **keys):
        """Set keys in the inventory; None removes a key."""
        wanted = self.bed.wanted() | keys
        self.bed.write(
            self.bed.inventory.name, {key: value for key, value in wanted.items() if value is not None}
        )

    def deploy(self, *options, **keys):
        self.want(**keys)
        return self.bed.deploy(*options)

    def routes(self, *names, ipv6=False):
        """Return the routes that the router should learn: each host's slices and their next hops."""
        found = {}
        for name in names or self.fleet:
            config = parse_routed_config(self.bed.do(name, "cat /var/lib/overweave/routed/config.json"))
            hops = (self.bed.lab.host(name).address, birds.get_ipv6_address(self.bed, name))[: 1 + ipv6]
            found |= dict(zip(map(str, config.slices(config.number)), hops, strict=False))
        return found

    def start(self, host, name="app"):
        """Start a container with test servers, and return its address."""
        swarms.run_idle_container(self.bed, host, name, "--network overweave")
        start_echo_server(self.bed, host, name)
        return get_container_address(self.bed, host, name)

    def reaches(self, client, target, *, wanted, port=81):
        """Assert that a client behind the router reaches the target by TCP exactly if ``wanted`` is true."""
        assert find_policy_mismatches(self.bed, self.router, client, [(target, "tcp", port, wanted)]) == []

    def seen_as(self, host, target, container="app"):
        """Return the source address that the router sees on a container's connection."""
        connect = make_python_command(
            "import socket, sys; socket.create_connection((sys.argv[1], 82), 10).recv(1)", target
        )
        self.bed.do(self.router, "nft flush set inet seen clients; nft flush set inet seen clients6")
        self.bed.do(host, make_nsenter_prefix(container) + connect)
        (client,) = re.findall(
            r"elements = \{ (\S+) \}", self.bed.do(self.router, "nft list table inet seen")
        )
        return client

    def findings(self, task="doctor"):
        """Run a task, and return its BGP findings as (check, severity, host)."""
        found = json.loads(self.bed.fab(task, "--json", "-").out)["findings"]
        return {
            (finding["check"], finding["severity"], finding["host"])
            for finding in found
            if finding["check"][:3] == "bgp"
        }

    def state(self):
        """Return the hosts' state, their kernels' network state and their installed packages."""
        packages = {name: self.bed.do(name, LIST_PACKAGES) for name in self.fleet}
        # The tunnel's lock files stay until the next boot.
        kernels = routed.read_kernel_states(self.bed, self.fleet).items()
        return (
            self.bed.state(),
            {n: re.sub("/run/overweave-routes.*\n", "", kernel_state) for n, kernel_state in kernels},
            packages,
        )


CLIENT_RECORDING_RULES = """\
table inet seen {
  set clients { type ipv4_addr; flags dynamic; }
  set clients6 { type ipv6_addr; flags dynamic; }
  chain pre { type filter hook prerouting priority 0
    tcp dport 82 tcp flags == syn add @clients { ip saddr }
    tcp dport 82 tcp flags == syn add @clients6 { ip6 saddr }
  }
}
"""


@contextmanager
def create_bgp_site(folder, engines, **lab_options):
    with routed.create_routed_bed(folder, (*engines, "28"), **lab_options) as bed:
        site = BgpSite(bed)
        birds.make_router(bed, site.router)
        bed.do(site.router, f"nft -f - << END\n{CLIENT_RECORDING_RULES}END")
        site.want(
            hosts={name: settings for name, settings in bed.wanted()["hosts"].items() if name != site.router}
        )
        for name in site.fleet:
            bed.do(
                name, "grep -q nameserver /etc/resolv.conf || echo nameserver 127.0.0.1 > /etc/resolv.conf"
            )
        yield site


@contextmanager
def destroy_and_verify_on_exit(site):
    states, *rest = site.state()
    yield
    for name in site.fleet:
        site.bed.do(name, "systemctl stop 't-*'; docker ps -aq -f name=^app | xargs -r docker rm -f")
    site.bed.fab("destroy-overlay", "--yes").ok()
    wait_for_bgp_routes(site.bed, site.router, {})
    now, *others = site.state()
    assert (diff_persistent_state(states, now), others) == ([], rest)


def test_permitted_external_subnet_reaches_only_allowed_container_port_without_nat(tmp_path):
    with create_bgp_site(tmp_path, ["28"]) as site:
        site.deploy(bgp=site.bgp, policy=ONE_PORT_POLICY, backend=None).ok()
        wait_for_bgp_routes(site.bed, site.router, site.routes())
        app = site.start("host1")
        targets = [(app, "tcp", 81, True), (app, "tcp", 82, False), (app, "udp", 81, False)]
        assert find_policy_mismatches(site.bed, site.router, "office", targets) == []
        assert site.seen_as("host1", DESK) == app
        assert site.seen_as("host1", STRANGER) == site.bed.lab.host("host1").address
        assert "203.0.113" not in site.bed.do("host1", "ip route")


@pytest.mark.long
def test_bgp_routes_follow_deploy_host_changes_repair_and_disabling(tmp_path):
    with create_bgp_site(tmp_path, routed.ENGINES) as site, destroy_and_verify_on_exit(site):
        bed, router = site.bed, site.router
        two = ("-H", "host1,host2")
        refused = site.deploy("--backend", "swarm", "-H", "host2,host3", bgp=site.bgp)
        assert refused.status == 4
        assert "--backend routed" in refused.said

        site.deploy("--ipv6", *two, bgp=None).ok()
        apps = {name: site.start(name) for name in site.fleet[:2]}
        (bed.folder / "secret").write_text(f"{PASSWORD}\n")
        routers = [*site.bgp["routers"], {"address": birds.get_ipv6_address(bed, router), "as": ROUTER_AS}]
        # The hosts' own network and Docker's ranges are admitted, too.
        admit = [OFFICE, OFFICE6, f"{LAN}.0/24", "10.0.0.0/8", "172.16.0.0/12"]
        bgp = site.bgp | {"routers": routers, "admit": admit, "password_file": "secret"}
        before = site.state()
        assert "announce 10.211.1.0/24 and fd4f:57" in site.deploy("--dry-run", *two, bgp=bgp).out

        # The router has no password yet.
        failed = site.deploy(*two)
        assert failed.status
        assert f"no BGP session with {site.at} (" in failed.said
        states, *rest = site.state()
        assert (diff_persistent_state(before[0], states), rest) == ([], list(before[1:]))

        birds.configure_router(bed, router, PASSWORD)
        ran = site.deploy(*two).ok()
        wait_for_bgp_routes(bed, router, site.routes(*apps, ipv6=True))
        assert "ecret;" not in ran.out + ran.err + "".join(map(read_text_if_file, bed.home.rglob("*")))
        assert site.deploy(*two).ok().out == NOTHING_TO_DO

        # Without the key, a new host gets what the others have, also their password.
        site.want(bgp=None)
        assert ALL_PAIRS_GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        wait_for_bgp_routes(bed, router, site.routes(ipv6=True))
        assert site.deploy().ok().out == NOTHING_TO_DO
        apps["host3"] = site.start("host3")
        for name, app in apps.items():
            app6, gateway = (
                get_container_address(bed, name, "app", "GlobalIPv6Address"),
                get_container_address(bed, name, "app", "Gateway"),
            )
            targets = [(to, protocol, 81, True) for to in (app, app6) for protocol in ("tcp", "udp", "icmp")]
            assert (
                find_policy_mismatches(bed, router, "office", [*targets, (gateway, "icmp", 0, False)]) == []
            )
            site.reaches("elsewhere", app, wanted=False)
            assert (site.seen_as(name, DESK), site.seen_as(name, DESK6)) == (app, app6)
            of_package = bed.do(name, "systemctl show --value -p ActiveState,UnitFileState bird")
            assert of_package.split() == ["inactive", "disabled"]
            assert bed.do(name, f"find /var/lib/overweave/bgp /run/{UNIT} -name '*.conf*' -perm /077") == ""
            swarms.run_idle_container(bed, name, "app-on-docker0", "")
            assert not routed.can_ping(bed, name, app, "app-on-docker0")
            bed.do(name, "docker rm -f app-on-docker0")
            assert routed.can_ping(bed, name, site.at, "app")
            assert (
                bed.do(name, make_nsenter_prefix("app") + make_python_command(CONNECT_TO_BGP_PORT, site.at))
                == "False\n"
            )
        # Containers still reach other hosts, which are in an admitted network.
        assert routed.can_ping(bed, "host1", bed.lab.host("host2").address, "app")
        # Lab hosts have no default route.
        usual = {("bgp.route", "warning", name) for name in site.fleet}
        assert site.findings("check") == usual

        # Without its tables, a host admits nobody.
        bed.do("host3", "systemctl stop overweave-routed; nft delete table inet overweave_routed")
        site.reaches("elsewhere", apps["host3"], wanted=False)
        bed.do("host3", "systemctl start overweave-routed")
        site.reaches("office", apps["host3"], wanted=True)

        bed.do(router, "birdc disable host1_4")
        bed.do("host2", f"systemctl stop {UNIT}")
        assert site.findings() - usual == {
            ("bgp.session", "error", "host1"),
            ("bgp.program", "error", "host2"),
        }
        bed.do(router, "birdc enable host1_4")
        bed.fab("repair", "--yes")
        wait_for_bgp_routes(bed, router, site.routes(ipv6=True))
        assert site.findings() == usual

        # A change leaves the other sessions as they are.
        since = "birdc show protocols | grep '^host._4'"
        sessions = bed.do(router, since)
        site.deploy(bgp=bgp | {"routers": routers[:1], "admit": [ELSEWHERE]}).ok()
        wait_for_bgp_routes(bed, router, site.routes())
        assert re.sub(r"\.\d+ ", "", bed.do(router, since)) == re.sub(r"\.\d+ ", "", sessions)
        site.reaches("elsewhere", apps["host1"], wanted=True)
        site.reaches("office", apps["host1"], wanted=False)

        bed.do("host3", "systemctl stop 't-*'; docker rm -f app")
        bed.fab("remove-host", "host3", "--yes").ok()
        wait_for_bgp_routes(bed, router, site.routes("host1", "host2"))
        assert site.deploy(*two).ok().out == NOTHING_TO_DO

        site.deploy(*two, bgp=False).ok()
        wait_for_bgp_routes(bed, router, {})
        assert site.state()[1:] == before[1:]
        assert site.seen_as("host1", STRANGER) == bed.lab.host("host1").address
        site.deploy(bgp=bgp).ok()


def read_text_if_file(path):
    return path.read_text(errors="replace") if path.is_file() else ""


@pytest.mark.long
def test_deploy_leaves_users_bird_daemon_alone_and_prints_working_config_for_it(tmp_path):
    with create_bgp_site(tmp_path, ["28", "26"]) as site:
        bed = site.bed
        birds.install_package(bed, "host2")
        birds.configure_router(bed, site.router, asn=HOSTS_AS)
        bgp = site.bgp | {"routers": [{"address": site.at, "as": HOSTS_AS}]}
        with destroy_and_verify_on_exit(site):
            show_bird = "cat /etc/bird/bird.conf; systemctl show -p MainPID,UnitFileState bird"
            before = bed.do("host2", show_bird)
            ran = site.deploy("--encrypt", bgp=bgp).ok()
            assert f"packets between containers and {OFFICE} are not encrypted" in ran.err
            assert bed.do("host2", f"{show_bird}; systemctl cat {UNIT} 2> /dev/null || :") == before
            wait_for_bgp_routes(bed, site.router, site.routes("host1"))
            assert site.findings() == {("bgp.session", "warning", "host2")}

            (lines,) = re.findall(r"host2.*add `(protocol .*)` to its bird.conf", ran.err)
            bed.do("host2", f"echo '{lines}' >> /etc/bird/bird.conf; birdc configure")
            wait_for_bgp_routes(bed, site.router, site.routes())
            assert site.findings() == set()
            for name in site.fleet:
                site.reaches("office", app := site.start(name), wanted=True)
                site.reaches("elsewhere", app, wanted=False)
                assert site.seen_as(name, DESK) == app


@pytest.mark.long
def test_multihop_router_learns_host_subnets_from_frr_and_from_rebooted_bird_host(tmp_path):
    with create_bgp_site(tmp_path, ["28", "26"]) as site:
        bed = site.bed
        birds.add_apt_source(bed, "host2", "frr")
        birds.install_package(bed, "host2", "frr")
        bed.do("host2", "sed -i s/^bgpd=no/bgpd=yes/ /etc/frr/daemons; systemctl restart frr")
        ran = site.deploy(bgp=site.bgp | {"routers": [{"address": "198.51.100.1", "as": ROUTER_AS}]}).ok()
        (command,) = re.findall(r"host2.*`(vtysh .*)`", ran.err)
        bed.do("host2", command)
        wait_for_bgp_routes(bed, site.router, routes := site.routes())
        assert "203.0.113" not in bed.do("host2", "vtysh -c 'show ip bgp'")

        bed.do("host1", "sync")
        faults.power_off(bed.lab.host("host1"))
        bed.do(site.router, "birdc restart host1_4")
        wait_for_bgp_routes(bed, site.router, site.routes("host2"))
        faults.power_on(bed.lab.host("host1"))
        for network in (OFFICE, ELSEWHERE):
            bed.do("host1", f"ip route replace {network} via {site.at}")
        wait_for_bgp_routes(bed, site.router, routes)
        for name in site.fleet:
            site.reaches("office", site.start(name), wanted=True)


@pytest.mark.long
def test_ufw_and_firewalld_let_permitted_subnet_reach_containers_but_not_the_host(tmp_path):
    with create_bgp_site(tmp_path, ["28", "28"], like=["ubuntu", "rhel", "debian"]) as site:
        bed = site.bed
        site.want(open_firewall=True)
        assert "BIRD in EPEL" in site.deploy(bgp=site.bgp).said
        assert [bed.do(name, "find /var/lib -path '*/overweave/bgp*'") for name in site.fleet] == ["", ""]
        for package in ("bird2", "libssh-4"):
            (archive,) = birds.ensure_apt_repository("forky").glob(f"{package}_*.deb")
            subprocess.run(("dpkg-deb", "-x", archive, tmp_path / "bird"), check=True)
        birds.upload_folder(bed, "host2", tmp_path / "bird/usr", "/usr")
        sources = "firewall-cmd --get-active-zones | grep sources || :"
        with destroy_and_verify_on_exit(site):
            site.deploy().ok()
            wait_for_bgp_routes(bed, site.router, site.routes())
            for name in site.fleet:
                start_echo_server(bed, name)
                site.reaches("office", app := site.start(name), wanted=True)
                site.reaches("elsewhere", app, wanted=False)
                site.reaches("office", bed.lab.host(name).address, wanted=False)
                assert site.seen_as(name, DESK) == app

            bed.do(
                "host2", "firewall-cmd --permanent --delete-policy docker-forwarding; firewall-cmd --reload"
            )
            site.reaches("office", app, wanted=False)
            (remedy,) = re.findall(r"`(firewall-cmd --permanent --new-policy .*)`", site.deploy().said)
            bed.do("host2", remedy)
            wait_for(lambda: "10.211.2.0/24" in bed.do("host2", sources), 60, "the slice in Docker's zone")
            site.reaches("office", app, wanted=True)
        assert bed.do("host2", sources) == ""

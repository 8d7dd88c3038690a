"""The tasks for networks and hosts keep the addresses that a stock nginx remembers, and clean up."""

from __future__ import annotations

import pytest
from tests.lab.differential import clients
from tests.lab.marks import CURRENT
from tests.lab.swarms import create_swarm_bed
from tests.lab.test_addresses import PROXY, SERVERS, Site
from tests.lab.test_up import load_clients

pytestmark = pytest.mark.lab

STRANGER = f"  stranger: {{image: '{clients.IMAGE}', restart: always}}\n"
SITE = SERVERS + STRANGER + PROXY.replace("DEPENDS", "depends_on: [web, admin]")
POLICY = [{"to": {"service": "web"}, "allow": [{"from": {"service": "proxy"}, "ports": ["tcp/8000"]}]}]
LIST_REMAINS = """\
for id in $(docker ps -q); do
  nsenter -t $(docker inspect -f {{.State.Pid}} $id) -n nft list tables | grep -o overweave-site || :
done
docker ps -af label=io.overweave.hold --format {{.Names}}
find /srv/overweave -name '*.addresses' 2> /dev/null || :
"""
DISCONNECT_ALL = """\
for id in $(docker ps -qf label=com.docker.compose.project); do
  docker network disconnect site_default $id
done
"""


class Fleet(Site):
    """The inventory names the hosts. nginx is on host 1, its servers on host 2, and a stranger on host 3."""

    @property
    def hosts(self):
        return "--inventory", str(self.bed.inventory)

    def place(self, **numbers):
        return [f"--place={service}=host{number}" for service, number in numbers.items()]

    def configure(self, **settings):
        wanted = self.bed.wanted() | settings
        self.bed.write(
            self.bed.inventory.name, {key: value for key, value in wanted.items() if value is not None}
        )

    def drop_host(self, name):
        self.configure(hosts={key: host for key, host in self.bed.wanted()["hosts"].items() if key != name})

    def begin(self, files=SITE):
        """Start with a `web` whose address Docker has chosen, so that its update leaves a holder."""
        self.write({"compose.yaml": files})
        self.write_versions(1, 1)
        self.up(*self.place(proxy=1, web=2, admin=2, stranger=3)).ok()
        self.on(2, "docker compose up -d --force-recreate --wait web")
        self.on(1, "docker restart site-proxy-1")
        self.await_pages("web-1", "admin-1")

    def update_web(self, version):
        self.write_versions(version, 1)
        assert "updated without downtime: web" in self.up("--drain=1").ok().out
        assert self.fetch_pages() == [f"web-{version}", "admin-1"]

    def read_addresses(self, service="web"):
        template = "'{{range .NetworkSettings.Networks}}{{.IPAddress}} [{{.GlobalIPv6Address}}]{{end}}'"
        return self.on(2, f"docker inspect -f {template} $(docker compose ps -q {service})").split()

    def fetch(self, number, service, *addresses):
        script = "".join(
            f"timeout 2 wget -qO- http://{a}:8000 2> /dev/null || echo lost; " for a in addresses
        )
        return self.on(number, f"docker exec site-{service}-1 sh -c '{script}'").split()

    def list_remains(self, *numbers):
        return [line for number in numbers for line in self.on(number, LIST_REMAINS).split()]

    def assert_healthy(self):
        """Holders are no containers to the reports."""
        assert "probes of 4 containers" in " ".join(self.type("check", *self.hosts).ok().out.split())
        for task in ("doctor", "networks"):
            assert "overweave-hold" not in self.type(task, *self.hosts).ok().out

    def destroy_beside_running_containers(self, *numbers):
        refused = self.run("destroy-overlay")
        assert ("site-proxy-1" in refused.said, "overweave-hold" in refused.said) == (True, False), refused
        for number in numbers:
            self.on(number, DISCONNECT_ALL)
        assert {"overweave-site", "/srv/overweave/.state/site.addresses"} <= {*self.list_remains(*numbers)}
        self.run("destroy-overlay").ok()
        assert self.list_remains(*numbers) == []
        assert self.in_proxy("echo runs") == "runs\n"
        assert "nothing to do" in self.run("destroy-overlay").ok().out


@pytest.fixture
def site(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path) as bed:
        load_clients(bed)
        yield Fleet(bed, "site")


def test_nginx_in_a_swarm_serves_through_the_tunnel_and_removed_hosts_keep_nothing(site):
    site.begin()
    with site.count_answers() as answers:
        site.update_web(2)
        site.configure(underlay="wireguard")
        site.run("deploy-overlay").ok()
        site.update_web(3)
    assert answers.keys() == {"web-1", "web-2", "web-3"}, answers
    (holder,) = site.list_holders()
    site.assert_healthy()

    # The holder is on host 2, and nginx still translates its address.
    site.run("drain", "host2", "--drain=1").ok()
    assert holder in site.list_remains(2)
    site.run("remove-host", "host2").ok()
    assert (site.list_remains(2), site.list_holders()) == ([], [holder])
    assert site.fetch_pages() == ["web-3", "admin-1"]

    site.drop_host("host2")
    site.destroy_beside_running_containers(1, 3)


def test_nginx_on_a_routed_network_serves_with_ipv6_a_policy_the_tunnel_and_a_replaced_network(site):
    site.configure(backend="routed", store=None, policy=POLICY)
    site.begin(SITE + "networks: {default: {enable_ipv6: true}}\n")
    former = site.read_addresses()
    with site.count_answers() as answers:
        site.update_web(2)
        former += site.read_addresses()
        site.configure(underlay="wireguard")
        site.run("deploy-overlay").ok()
        site.update_web(3)
    assert answers.keys() == {"web-1", "web-2", "web-3"}, answers
    pins, holders = site.read_addresses(), site.list_holders()
    assert (len({*former, *pins}), len(holders)) == (6, 1)

    def assert_former_addresses_serve_only_nginx():
        assert site.fetch_pages() == ["web-3", "admin-1"]
        assert site.fetch(1, "proxy", *former) == ["web-3"] * 4
        assert site.fetch(3, "stranger", *former, "admin") == [*["lost"] * 4, "admin-1"]

    assert_former_addresses_serve_only_nginx()
    site.run("deploy-overlay", "--mtu=1400", "--replace-network").ok()
    assert (site.read_addresses(), site.list_holders()) == (pins, holders)
    assert_former_addresses_serve_only_nginx()
    site.assert_healthy()

    assert "overweave-site" in site.list_remains(3)
    site.run("remove-host", "host3", "--disconnect").ok()
    assert site.list_remains(3) == []
    assert site.on(3, "docker ps --format {{.Names}}") == "site-stranger-1\n"

    site.drop_host("host3")
    site.destroy_beside_running_containers(1, 2)

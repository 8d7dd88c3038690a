"""Debian's Redis with three Sentinels, which know each other and the servers by address."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from tests.lab.cluster_images import REDIS
from tests.lab.marks import CURRENT
from tests.lab.projects import Project
from tests.lab.swarms import create_swarm_bed

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

FILES = f"""\
x-redis: &redis
  image: {REDIS.name}
  restart: unless-stopped
  environment: [V]
  healthcheck: {{test: [CMD, redis-cli, ping], interval: 2s}}
services:
  master:
    <<: *redis
    command: [sh, -c, "touch /data/r.conf; exec redis-server /data/r.conf --protected-mode no --dir /data"]
    volumes: ["md:/data"]
  replica:
    <<: *redis
    depends_on: [master]
    volumes: ["rd:/data"]
    command:
      - sh
      - -c
      - |
        [ -e /data/r.conf ] || echo replicaof $$(getent hosts master | cut -d' ' -f1) 6379 > /data/r.conf
        exec redis-server /data/r.conf --protected-mode no --dir /data
  sentinel:
    <<: *redis
    depends_on: [master, replica]
    healthcheck: {{test: [CMD, redis-cli, -p, "26379", ping], interval: 2s}}
    command:
      - sh
      - -c
      - |
        [ -e /s.conf ] || cat > /s.conf <<END
        sentinel monitor m $$(getent hosts master | cut -d' ' -f1) 6379 2
        sentinel down-after-milliseconds m 5000
        sentinel failover-timeout m 10000
        IDENTITY
        END
        exec redis-server /s.conf --sentinel
volumes: {{md: {{}}, rd: {{}}}}
"""
IDENTITY = {"swarm": "", "routed": "sentinel myid $$(echo $$OVERWEAVE_MEMBER | sha1sum | cut -c1-40)"}
"""A Sentinel never forgets another. If its address does not move with it, its name has to tell who it is."""
WRITE_FOR_THREE_TIMEOUTS = (
    "for n in $(seq 60); do master=$(redis-cli -p 26379 sentinel get-master-addr-by-name m | head -1); "
    "timeout 3 redis-cli -h $master set key $n || echo lost; sleep 0.5; done"
)


class Redis(Project):
    """The servers and the Sentinels begin on hosts 1 to 3. ``third`` is where those of host 3 are."""

    third = 3

    def release(self, version, *options):
        self.write({".env": f"V={version}\n"})
        return self.bed.fab("up", "--yes", *options).ok()

    def run_in(self, number, service, script):
        return self.on(number, f"docker exec {self.name}-{service}-1 sh -c '{script}'").strip()

    def ask_sentinels(self, words):
        script = f"redis-cli -p 26379 --json sentinel {words}"
        return [json.loads(self.run_in(number, "sentinel", script)) for number in (1, 2, self.third)]

    def list_servers(self):
        """Return the host and the service of each server, by its address."""
        servers = ((1, "replica"), (2, "replica"), (self.third, "master"))
        return {self.run_in(*server, "hostname -i"): server for server in servers}

    def find_master(self):
        """Return the master on which all Sentinels agree; None if there is none."""
        address, *others = {master["ip"] for master in self.ask_sentinels("master m")}
        return None if others else address

    def await_cluster(self):
        """Wait until each Sentinel knows two others, and reaches each server at its own address alone."""
        servers = sorted(self.list_servers())

        def is_whole():
            views = zip(*map(self.ask_sentinels, ("master m", "replicas m", "sentinels m")), strict=True)
            found = [
                (
                    sorted(one["ip"] for one in (master, *replicas) if one["flags"] in ("master", "slave")),
                    sum(
                        replica["master-link-status"] == "ok"
                        for replica in replicas
                        if replica["flags"] == "slave"
                    ),
                    [other["flags"] for other in sentinels],
                )
                for master, replicas, sentinels in views
            ]
            print(found)
            return found == [(servers, 2, ["sentinel"] * 2)] * 3 and self.find_master()

        wait_for(is_whole, 120, "three Sentinels to count three, and three servers")


@pytest.fixture
def redis(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=4) as bed:
        REDIS.load(*bed.hosts)
        yield Redis(bed, "rs")


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_sentinels_count_three_after_an_update_and_a_drain_and_the_next_fail_over_settles(redis, backend):
    bed, entry = redis.bed, {"file": str(redis.folder), "members": ["sentinel", ["master", "replica"]]}
    redis.write({"compose.yaml": FILES.replace("IDENTITY", IDENTITY[backend])})
    bed.write(bed.inventory.name, bed.wanted() | {"backend": backend, "compose": [entry]})
    redis.release(
        1, "--place=master=host3", "--place=replica=host1,host2", "--place=sentinel=host1,host2,host3"
    )
    redis.await_cluster()
    servers = redis.list_servers()

    assert "is a member, and keeps its address" in " ".join(redis.release(2).out.split())
    redis.await_cluster()
    assert redis.list_servers() == servers

    # A master that comes back at another address is lost to Sentinel, so a replica takes over first.
    if servers[redis.find_master()] == (3, "master"):
        assert redis.run_in(1, "sentinel", "redis-cli -p 26379 sentinel failover m") == "OK"
        wait_for(lambda: servers.get(redis.find_master(), (3,))[0] != 3, 60, "a replica to take over")
        redis.await_cluster()
    print(bed.fab("drain", "host3", "--move-data", "--yes").ok().out)
    redis.third = 4
    redis.await_cluster()
    former, servers = servers, redis.list_servers()
    assert (servers.keys() == former.keys()) == (backend == "swarm")
    for number, name in ((1, "replica-1"), (2, "replica-2"), (1, "sentinel-1"), (4, "sentinel-3")):
        address, own_name = redis.run_in(number, name[:-2], "hostname -i; echo $OVERWEAVE_MEMBER").split()
        found = redis.run_in(2, "sentinel", f"getent ahostsv4 {name} | cut -f1 -d\\  | sort -u")
        assert (own_name, found) == (name, address)
    print(bed.fab("check").ok().out)

    (moved,) = (address for address, server in servers.items() if server == (4, "master"))
    redis.run_in(4, "master", "redis-cli config set replica-priority 1")
    wait_for(
        lambda: all(
            any((one["ip"], one["slave-priority"]) == (moved, "1") for one in replicas)
            for replicas in redis.ask_sentinels("replicas m")
        ),
        60,
        "the Sentinels to prefer the server that has moved",
    )
    redis.on(servers[redis.find_master()][0], "docker kill rs-replica-1")
    wait_for(lambda: redis.find_master() == moved, 90, "the fail-over")
    assert redis.run_in(1, "sentinel", WRITE_FOR_THREE_TIMEOUTS).split() == ["OK"] * 60
    assert redis.find_master() == moved


WITH_VOLUME = replace(REDIS, name="debian-redis-volume:1", config={"Volumes": {"/data": {}}})
REPLICAS = f"""\
services:
  redis:
    image: {WITH_VOLUME.name}
    command: [sh, -c, "touch /data/r.conf; exec redis-server /data/r.conf --protected-mode no --dir /data"]
  sentinel:
    image: {WITH_VOLUME.name}
    command: [sh, -c, "touch /data/s.conf; exec redis-server /data/s.conf --sentinel"]
"""


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_fail_over_settles_between_replicas_that_have_only_the_volume_of_their_image(tmp_path, backend):
    """They are no members, so nothing but its program keeps Sentinel from getting detours."""
    with create_swarm_bed(CURRENT, tmp_path) as bed:
        WITH_VOLUME.load(*bed.hosts)
        (redis := Redis(bed, "rs")).write({"compose.yaml": REPLICAS})
        entry = {"file": str(redis.folder), "members": [{"except": ["redis", "sentinel"]}]}
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend, "compose": [entry]})
        redis.release(1, "--place=sentinel=host1", "--place=redis=host2,host3")
        assert redis.on(1, "systemctl is-active overweave-monitor").strip() == "active"
        master, replica = (redis.run_in(number, "redis", "hostname -i") for number in (2, 3))

        def ask_sentinel(words):
            return redis.run_in(1, "sentinel", f"redis-cli -p 26379 sentinel {words}").split()

        redis.run_in(3, "redis", f"redis-cli replicaof {master} 6379")
        wait_for(lambda: "link_status:up" in redis.run_in(3, "redis", "redis-cli info"), 60, "the replica")
        ask_sentinel(f"monitor m {master} 6379 1")
        ask_sentinel("set m down-after-milliseconds 5000 failover-timeout 10000")
        wait_for(lambda: "ok" in ask_sentinel("replicas m"), 60, "Sentinel to know the replica")

        faults.cut_off_peers(bed.hosts[1], *(str(bed.hosts[n].address) for n in (0, 2)))
        wait_for(lambda: ask_sentinel("get-master-addr-by-name m")[0] == replica, 90, "the fail-over")
        assert redis.run_in(1, "sentinel", WRITE_FOR_THREE_TIMEOUTS).split() == ["OK"] * 60
        assert redis.run_in(3, "redis", "redis-cli role").split()[0] == "master"

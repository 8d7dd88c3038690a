"""Two hosts of a routed network with their real agents, and an outsider on their LAN. There is no Docker."""

from __future__ import annotations

import hashlib
import itertools
import json
import shlex
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from tests.kernel.engine import NETWORK, Container, Engine, serve_in_background
from tests.kernel.namespaces import Namespace
from tests.oldest_python import PYTHON
from tests.unit.agent.model.test_policy import parse_rules

from overweave.agent.model.policy import GATE_FILE, POLICY_FILE, format_policy_file
from overweave.agent.model.routed_config import BRIDGE, VXLAN, RoutedConfig, RoutedMember
from overweave.agent.routed.errors import AGENT_STATE_FILE, RUN_FOLDER
from overweave.backends.routed.facts.routed import CONFIG, KEY, PROGRAM
from overweave.checks.probing.answers import decode_answer
from overweave.lab.waiting import wait_for
from overweave.remote.agent import bundle_program

MEMBERS = tuple(RoutedMember(n, f"host{n}", f"192.0.2.{n}", f"2001:db8::{n}") for n in (1, 2))
RANGES = ("10.211.0.0/16", "fd4f:5700::/48")
OUTSIDER, OUTSIDER6, VXLAN_PORT = "192.0.2.9", "2001:db8::9", 8472
AGENT = (PYTHON, "-I", "-S", PROGRAM, CONFIG, KEY)
# The host's files go into layers that end with it. The last line is what an engine does.
SETUP = f"""\
for folder in /etc /var/lib; do
  mkdir -p /run/upper$folder /run/work$folder
  mount -t overlay -o lowerdir=$folder,upperdir=/run/upper$folder,workdir=/run/work$folder none $folder
done
mkdir -p $(dirname {PROGRAM} {GATE_FILE}) {RUN_FOLDER} /run/docker/netns
rm -f /etc/resolv.conf; echo nameserver {OUTSIDER} > /etc/resolv.conf
ip link add {BRIDGE} up address 02:00:00:00:00:01 type bridge
echo 1 | tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding
"""


def _is_group_running(group):
    """Return whether a process group has a member that is not a zombie."""
    for file in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            state, _, its_group = (file / "stat").read_text().rpartition(")")[2].split()[:3]
            if int(its_group) == group and state != "Z":
                return True
    return False


class AgentProcess:
    def __init__(self, process):
        self.process = process

    def send(self, request, *values):
        print(json.dumps([request.__name__, values, {}]), file=self.process.stdin, flush=True)

    def call(self, request, *values):
        self.send(request, *values)
        return decode_answer(request, self.read_answer())

    def read_answer(self):
        _, kind, text = self.process.stdout.readline().split(maxsplit=2)
        assert kind != "failed", text
        return json.loads(text)


class Host(Namespace):
    def __init__(self, stack, config, outsider):
        super().__init__(stack)
        self.config, self.address, self.agent = config, config.local_member.address, None
        self.slices, self.gateways = config.slices(config.number), config.gateways(config.number)
        self.numbers = itertools.count(2)
        self.connect("eth0", outsider, config.local_member.name)
        outsider.sh(f"ip link set {config.local_member.name} master lan")
        self.sh(
            SETUP
            + _make_interface_script(
                "eth0", (self.address, config.local_member.address6), (OUTSIDER, OUTSIDER6)
            )
            + _make_interface_script(BRIDGE, self.gateways)
        )
        for path, text in (
            (PROGRAM, bundle_program("routed", cached=True)),
            (CONFIG, config.text()),
            (KEY, "k" * 64),
        ):
            self.find_file(path).write_text(text)
        self.engine = stack.enter_context(
            serve_in_background(Engine(self.find_file("/run/docker.sock"), RANGES[0]))
        )
        stack.callback(self.stop_agent)

    def find_file(self, path):
        return self.root / path.lstrip("/")

    def start_agent(self):
        self.find_file(AGENT_STATE_FILE).unlink(missing_ok=True)
        command = (*self.enter, "setpriv", "--pdeathsig", "KILL", *AGENT)
        self.agent = subprocess.Popen(command, process_group=0)

    def stop_agent(self):
        if self.agent:
            self.agent.terminate()
            self.agent.wait(30)
            # The helper process ends a moment later. Until then, its sockets swallow the containers' queries.
            wait_for(lambda: not _is_group_running(self.agent.pid), 30, "the end of the agent's helper")
        self.agent = None

    def run_agent(self, verb):
        return self.sh(shlex.join((*AGENT, verb))).strip()

    def start_program(self, name, *arguments):
        """Start one of the programs that the tool sends over ssh. It ends with the test."""
        self.find_file(f"/run/{name}.py").write_text(bundle_program(name))
        command = (*self.enter, PYTHON, "-I", "-S", f"/run/{name}.py", "token", *arguments)
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        return AgentProcess(self.stack.enter_context(process))

    def read_state(self):
        assert self.agent.poll() is None, "the agent has ended"
        with suppress(FileNotFoundError, ValueError):
            return json.loads(self.find_file(AGENT_STATE_FILE).read_text())
        return {}

    def await_agent(self):
        """Wait until the agent hears its peer, has no error, and enforces the policy that is on disk."""
        policy = self.find_file(POLICY_FILE)
        digest = hashlib.sha256(policy.read_bytes() if policy.exists() else b"").hexdigest()
        wanted = {"unheard": {}, "policy": digest, "errors": {}}
        wait_for(lambda: self.read_state() == wanted, 30, f"the state {wanted}")

    def write_policy(self, policy):
        self.find_file(POLICY_FILE).write_text(format_policy_file(parse_rules(policy)))
        self.find_file(GATE_FILE).touch()
        if not policy:
            self.sh(f"rm {POLICY_FILE} {GATE_FILE}")
        if self.agent:
            self.agent.send_signal(signal.SIGHUP)

    def run(self, name, labels=None, *, aliases=(), addresses=(), health="", segment=None, program="cat"):
        """Start a container, in the order in which an engine does that."""
        number = next(self.numbers)
        network, bridge, blocks = NETWORK, BRIDGE, self.slices
        if segment:
            network, bridge, blocks = segment.network, segment.bridge, segment.list_blocks(self.config.number)
        gateways = [str(block[1]) for block in blocks]
        if segment:
            self.sh(_make_interface_script(bridge, gateways).replace(" add ", " replace "))
        addresses = addresses or tuple(str(block[number]) for block in blocks)
        container = Container(self.stack, name, addresses, labels or {}, aliases, network, program)
        container.health, path = health, container.sandbox
        self.connect(container.port, container, "eth0")
        self.sh(
            f"touch {path}; mount --bind /proc/{container.pid}/ns/net {path}\n"
            f"ip link set {container.port} master {bridge}; ip neigh flush dev {bridge}"
        )
        container.sh(
            f"ip link set eth0 address {container.mac} mtu {self.config.mtu}\n"
            + _make_interface_script("eth0", addresses, gateways)
        )
        self.engine.bridges[network] = bridge
        self.engine.containers.append(container)
        self.engine.announce("start", container)
        return container

    def remove(self, container):
        self.sh(f"ip link delete {container.port}")
        self.engine.containers.remove(container)
        self.engine.announce("die", container)


class Fleet:
    """Two routed hosts and an outsider, which is their default router and routes container addresses to
    host1."""

    def __init__(self, stack, mode=VXLAN, segments=()):
        self.outsider = Namespace(stack)
        self.outsider.address = OUTSIDER
        routers = (MEMBERS[0].address, MEMBERS[0].address6)
        bridge = "ip link add lan up address 02:00:00:00:00:09 type bridge\n"
        self.outsider.sh(bridge + _make_interface_script("lan", (OUTSIDER, OUTSIDER6), routers))
        config = RoutedConfig(
            NETWORK, *RANGES, 24, mode, VXLAN_PORT, 1450, 1, MEMBERS, interface="eth0", segments=segments
        )
        self.hosts = [Host(stack, config._replace(number=one.number), self.outsider) for one in MEMBERS]
        self.host1, self.host2 = self.hosts

    def start_agents(self):
        for host in self.hosts:
            host.start_agent()
        for host in self.hosts:
            host.await_agent()
        return self

    def set_policy(self, policy):
        for host in self.hosts:
            host.write_policy(policy)
        for host in self.hosts:
            host.await_agent()


def _make_interface_script(interface, addresses, routers=()):
    lines = [
        f"ip address add {address}/{64 if ':' in address else 24} dev {interface}\n" for address in addresses
    ]
    return "".join((*lines, *(f"ip route add default via {address}\n" for address in routers)))

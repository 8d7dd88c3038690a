"""A container's published ports and mounted sockets, as the kernel and the engine show them."""

import socket
import subprocess

import pytest
from tests.unit.agent.model.test_comparison import CONTAINER

from overweave.agent.project.comparison.comparer import ContainerComparer

pytestmark = pytest.mark.kernel
ENTRY = {"Id": "web", "State": "running", "Labels": {}}


class BridgeEngine:
    def get(self, path):
        return {"/networks/n": {"Name": "shop_default", "Driver": "bridge", "Labels": {}, "Scope": "local"}}[
            path
        ]


def list_differences(pid=0, mounts=(), bindings=None, published=None):
    container = CONTAINER | {
        "State": {"Status": "running", "Pid": pid},
        "HostConfig": {"NetworkMode": "shop_default", "PortBindings": bindings},
        "NetworkSettings": {"Networks": {"shop_default": {"NetworkID": "n"}}, "Ports": published},
        "Mounts": mounts,
    }
    comparer = ContainerComparer(BridgeEngine(), may_wait=False)
    return [found.describe() for found in comparer.compare(ENTRY, comparer.read(container), None)]


def test_port_is_published_whatever_the_case_of_its_protocol():
    binding = [{"HostPort": "8080"}]
    assert list_differences(bindings={"80/TCP": binding}, published={"80/TCP": None, "80/tcp": binding}) == []
    assert list_differences(bindings={"80/TCP": binding}) == ["does not publish its port 80/tcp"]


def listen_at(path):
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))


def test_mounted_socket_is_dead_once_its_host_has_a_new_one(tmp_path):
    source, point = tmp_path / "s", tmp_path / "docker.sock"
    listen_at(source)
    point.touch()
    mounts = [{"Type": "bind", "Source": str(source), "Destination": "/var/run/docker.sock", "RW": True}]
    script = f"mount --bind {source} {point}; echo; read line"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(("unshare", "--mount", "sh", "-ec", script), **pipes) as process:
        assert process.stdout.readline()
        assert list_differences(process.pid, mounts) == []
        source.unlink()
        assert list_differences(process.pid, mounts) == []
        listen_at(source)
        (found,) = list_differences(process.pid, mounts)
        assert found.startswith("has a dead socket at /var/run/docker.sock")

"""Tests what `overweave doctor` asks a host, and how it treats malformed answers."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeEngine, FakeHost

from overweave.core.command import CommandResult
from overweave.core.errors import EngineError, OverweaveError
from overweave.core.model import Access, Host
from overweave.remote.facts import live
from overweave.remote.facts.docker import attachments
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.net import namespaces

LISTED_CONTAINER = {
    "Names": ["/web"],
    "Created": 1795289121,
    "State": "running",
    "NetworkSettings": {
        "Networks": {
            "overweave": {
                "IPAMConfig": None,
                "NetworkID": "27da",
                "EndpointID": "f27c",
                "IPAddress": "10.211.0.5",
                "MacAddress": "02:42:0A:d3:00:05",
            }
        }
    },
}
"""A container as Docker 20.10.5 lists it, shortened."""


def test_container_network_attachment_is_parsed_with_endpoint_id_ip_and_mac():
    assert attachments.parse_attachments([LISTED_CONTAINER]) == (
        Attachment(
            "web", True, 1795289121, "27da", "overweave", "f27c", "10.211.0.5", "02:42:0a:d3:00:05", False
        ),
    )


def test_network_attachment_shows_that_container_is_stopped_and_has_static_ip():
    network = {"IPAMConfig": {"IPv4Address": "10.211.0.9"}, "NetworkID": "27da", "EndpointID": ""}
    (attachment,) = attachments.parse_attachments(
        [LISTED_CONTAINER | {"State": "exited", "NetworkSettings": {"Networks": {"n": network}}}]
    )
    assert (attachment.running, attachment.fixed, attachment.endpoint, attachment.address) == (
        False,
        True,
        "",
        "",
    )


def test_container_without_networks_has_no_attachments():
    assert attachments.parse_attachments([{"Names": None}, {"NetworkSettings": None}, {}]) == ()


@pytest.mark.parametrize(
    "raw",
    [
        None,
        [],
        "x",
        {"Names": [5], "NetworkSettings": {"Networks": {"n": {}}}},
        {"NetworkSettings": {"Networks": ["n"]}},
        {"NetworkSettings": {"Networks": {"n": {"NetworkID": 7}}}},
        {"NetworkSettings": {"Networks": {"n": {"IPAMConfig": "x"}}}},
    ],
)
def test_malformed_container_list_raises_error_naming_host(tmp_path, raw):
    class Liar(FakeEngine):
        def containers(self):
            return [raw]

    host = FakeHost(Host("h", Access("10.0.0.1")), tmp_path / "h", Liar("h"))
    with pytest.raises(OverweaveError, match=r"^h: the engine's containers make no sense: ") as caught:
        live.gather_overlay(host)
    assert caught.value.hint == "please report this with the output of `docker ps -a`"


MARK = "m" * 32


def make_result(*parts):
    from overweave.core.command import CommandResult, query

    return CommandResult(query("x"), 0, "".join(f"{part}\n{MARK}\n" for part in parts), "")


LINK = '[{"ifname": "vxlan0", "linkinfo": {"info_kind": "vxlan", "info_data": {"id": 256, "port": 4789}}}]'


def test_vanished_namespace_does_not_corrupt_parsing_of_next_namespace():
    gone = ("1-aaaaaaaaaa 5\nof aaaaaaaaaa", "", "", "", "")
    existing = (
        "2-bbbbbbbbbb 6\nof bbbbbbbbbb",
        LINK,
        "[]",
        '[{"mac": "02:42", "ifname": "vxlan0", "dst": "10.0.0.1"}]',
        "[]",
    )
    found = namespaces.parse_namespaces(make_result(*gone, *existing), MARK)
    assert list(found) == ["2-bbbbbbbbbb"]
    assert found["2-bbbbbbbbbb"].vxlans()[0].vni == 256
    assert found["2-bbbbbbbbbb"].forwarding[0].vtep == "10.0.0.1"


def make_host(tmp_path, engine=None):
    return FakeHost(Host("h", Access("10.0.0.1")), tmp_path / "h", engine or FakeEngine("h"))


@pytest.mark.parametrize(("status", "parts"), [(0, ()), (1, ("host 1", LINK, "[]", "[]", "[]"))])
def test_failed_namespace_inspection_raises_instead_of_returning_empty(tmp_path, status, parts):
    with pytest.raises(
        OverweaveError, match=r"^h: its network namespaces could not be inspected: "
    ) as caught:
        live.gather_overlay(FailingScriptHost(make_host(tmp_path), status, parts))
    assert str(caught.value).startswith("h: its network namespaces could not be inspected: ip: not found\n")
    assert caught.value.hint == "is iproute2 4.17 or later there, and nsenter?"


class FailingScriptHost:
    """A host whose namespace script prints the given parts and exits with the given status."""

    def __init__(self, host, status, parts):
        self.host, self.engine, self._status, self._parts = host.host, host.engine, status, parts

    def ask(self, *queries):
        mark = queries[0].words[4]
        stdout = "".join(f"{part}\n{mark}\n" for part in self._parts)
        return tuple(CommandResult(query, self._status, stdout, "ip: not found") for query in queries)


class StartingContainerEngine(FakeEngine):
    def container(self, name):
        if name != "web":
            raise EngineError("no such container", status=404)
        return {
            "Id": "1",
            "Name": "/web",
            "State": {"Running": False},
            "NetworkSettings": {"Networks": {"overweave": {"EndpointID": "f27c"}, "bridge": {}}},
        }


def test_inspect_finds_endpoint_of_starting_container(tmp_path):
    assert live.inspect_endpoint_ids(make_host(tmp_path, StartingContainerEngine("h")), ["gone", "web"]) == {
        "f27c"
    }

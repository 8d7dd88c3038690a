"""The comparison of a real container with its definition."""

from copy import deepcopy

import pytest

from overweave.agent.model.comparison import compare_container
from overweave.agent.model.shapes import guess_shape, make_recorded_shape, read_container, read_definition

MAC = "02:42:ac:11:65:43"
MODEL = {
    "name": "shop",
    "networks": {"default": {"name": "shop_default"}},
    "volumes": {"data": {"name": "shop_data"}},
    "secrets": {"key": {"file": "/srv/shop/key"}, "token": {"environment": "TOKEN"}},
    "services": {
        "web": {
            "image": "docker.io/library/nginx:latest",
            "command": None,
            "environment": {"PASSWORD": "pa$$word", "UNSET": None},
            "mac_address": MAC.upper(),
            "networks": {"default": {"aliases": ["www"]}},
            "ports": [{"target": 80, "published": "8080", "protocol": "tcp", "host_ip": "0.0.0.0"}],
            "secrets": [{"source": "key"}, {"source": "token"}],
            "volumes": [
                {"type": "volume", "source": "data", "target": "/data/"},
                {"type": "bind", "source": "/srv/shop/conf/", "target": "/conf", "read_only": True},
                {"type": "tmpfs", "target": "/tmp"},
            ],
        }
    },
}
IMAGE = {"Config": {"Env": ["PATH=/bin"], "Cmd": ["nginx"], "Entrypoint": ["/start"]}}
LABELS = {"project": "shop", "service": "web", "container-number": "1", "config-hash": "abc", "replace": "x"}
CONTAINER = {
    "Name": "/shop-web-1",
    "State": {"Status": "running"},
    "Config": {
        "Image": "nginx",
        "Env": ["PASSWORD=pa$word", "UNSET", "PATH=/bin"],
        "Cmd": ["nginx"],
        "Entrypoint": ["/start"],
        "Labels": {f"com.docker.compose.{key}": value for key, value in LABELS.items()},
    },
    "HostConfig": {
        "PortBindings": {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]},
        "RestartPolicy": {"Name": "always", "MaximumRetryCount": 0},
        "Memory": 0,
    },
    "Mounts": [
        {"Type": "volume", "Name": "shop_data", "Destination": "/data", "RW": True},
        {"Type": "bind", "Source": "/srv/shop/conf", "Destination": "/conf", "RW": False},
        {"Type": "bind", "Source": "/srv/shop/key", "Destination": "/run/secrets/key", "RW": False},
        {"Type": "volume", "Name": "a" * 64, "Destination": "/of/the/image", "RW": True},
    ],
    "NetworkSettings": {"Networks": {"shop_default": {"Aliases": ["web", "WWW"], "MacAddress": MAC}}},
}
ENDPOINT = "NetworkSettings Networks shop_default"


def change(original, changes):
    changed = deepcopy(original)
    for path, value in changes.items():
        *parents, key = (int(word) if word.isdigit() else word for word in path.split())
        parent = changed
        for name in parents:
            parent = parent[name]
        parent[key] = value
    return changed


def summarize(differences):
    return [f"{'breaks: ' * found.breaks}{found.describe()}" for found in differences]


def record_shape():
    return make_recorded_shape(read_definition(MODEL, "web"), read_container(CONTAINER).shape)


def test_container_that_compose_has_made_of_a_definition_does_not_differ_from_it():
    assert compare_container(read_container(CONTAINER, IMAGE), read_definition(MODEL, "web")) == []


def test_service_may_give_up_its_name_on_a_network():
    key = next(iter(MODEL["services"]["web"]["networks"]))
    model = change(MODEL, {f"services web networks {key}": {"use_service_name_alias": False}})
    real = read_container(change(CONTAINER, {f"{ENDPOINT} Aliases": ["shop-web-1"]}), IMAGE)
    assert compare_container(real, read_definition(model, "web")) == []
    assert compare_container(real, guess_shape("shop", real, "shop_default")) == []
    assert compare_container(real, read_definition(MODEL, "web"))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"ports": []}, [("port", "surplus", "8080:80/tcp")]),
        (
            {"ports 0 host_ip": "::1"},
            [("port", "missing", "[::1]:8080:80/tcp"), ("port", "surplus", "8080:80/tcp")],
        ),
        ({"environment": {}}, [("variable", "surplus", "PASSWORD")]),
        ({"environment PASSWORD": ""}, [("variable", "surplus", "PASSWORD")]),
        ({"environment PASSWORD": "other"}, [("variable", "changed", "PASSWORD")]),
        ({"environment NEW": "1", "environment EMPTY": ""}, [("variable", "missing", "NEW")]),
        ({"environment PATH": "/bin", "command": ["nginx"]}, []),
        ({"command": ["nginx", "--password=other"]}, [("command", "changed", "command")]),
        ({"entrypoint": ["/start"]}, [("command", "changed", "command")]),
        ({"image": "nginx:2"}, [("image", "changed", "")]),
        ({"secrets": []}, [("mount", "surplus", "/run/secrets/key")]),
        ({"secrets": [], "volumes_from": ["db"]}, []),
        ({"volumes 0 source": "other"}, [("data", "changed", "/data")]),
        ({"volumes 0 source": None}, []),
    ],
)
def test_other_definition_shows_what_would_vanish_or_change_and_no_value(changes, expected):
    model = change(MODEL, {f"services web {path}": value for path, value in changes.items()})
    found = compare_container(read_container(CONTAINER, IMAGE), read_definition(model, "web"))
    assert [difference[:3] for difference in found] == expected
    assert not any(secret in str([found, summarize(found)]) for secret in ("pa$", "=other"))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, []),
        ({"NetworkSettings Networks": {}}, ["breaks: is not on its network shop_default"]),
        ({"NetworkSettings Networks proxy": {}}, ["is also on the network proxy"]),
        ({f"{ENDPOINT} Aliases": None}, ["breaks: lacks the name web, www on shop_default"]),
        (
            {f"{ENDPOINT} MacAddress": "02:00"},
            [f"has the MAC address 02:00 on shop_default, in place of {MAC}"],
        ),
        ({f"{ENDPOINT} MacAddress": "02:00", "State Status": "exited"}, []),
        ({"Name": "/0123456789ab_shop-web-1"}, ["should be called shop-web-1"]),
        ({"Name": "/mine"}, ["should be called shop-web-1"]),
        ({"Name": "/shop_web_1"}, []),
        ({"HostConfig RestartPolicy Name": ""}, ["has the restart policy no, in place of always"]),
        ({"HostConfig Memory": 1 << 30}, ["has other limits than it was created with: memory"]),
        ({"HostConfig PortBindings": None}, []),
        (
            {"HostConfig PortBindings": None, "Config Labels com.docker.compose.config-hash": "other"},
            ["breaks: lacks the port 8080:80/tcp"],
        ),
    ],
)
def test_handwork_differs_from_the_recorded_shape(changes, expected):
    real = read_container(change(CONTAINER, changes))
    assert summarize(compare_container(real, record_shape())) == expected


def test_recorded_shape_has_no_variable_and_no_command():
    assert not record_shape().keys() & {"variables", "command", "entrypoint"}


def test_container_needs_no_pin_where_it_has_a_mac_address_of_its_own():
    real = read_container(CONTAINER)._replace(unpinned_networks=["shop_default"])
    without = read_definition(change(MODEL, {"services web mac_address": None}), "web")
    assert compare_container(real, record_shape()) == []
    assert summarize(compare_container(real, make_recorded_shape(without, real.shape))) == [
        "has no lasting address on shop_default"
    ]


@pytest.mark.parametrize(
    ("mode", "networks", "expected"),
    [
        ("shop_default", {"shop_default": {"Aliases": ["web"]}, "further": {}}, []),
        ("shop_default", {"shop_default": {}}, ["breaks: lacks the name web on shop_default"]),
        ("shop_default", {"further": {}}, ["breaks: is not on its network shop_default"]),
        ("external", {}, ["breaks: is not on its network external"]),
        ("external", {"external": {}}, []),
        ("external", {"successor": {}}, []),
        ("container:abc", {}, []),
        ("none", {}, []),
    ],
)
def test_container_without_a_recorded_shape_is_held_only_to_what_is_certain(mode, networks, expected):
    real = read_container(change(CONTAINER, {"NetworkSettings Networks": networks}))
    assert summarize(compare_container(real, guess_shape("shop", real, mode))) == expected

"""A lab as text: its inventory, known_hosts and /etc/hosts."""

from __future__ import annotations

import json
from pathlib import Path

from overweave.core.model import Store
from overweave.inventory import load
from overweave.lab import image
from overweave.lab import inventory as lab_inventory

INVENTORY_TEXT = lab_inventory.render_inventory(
    hosts={"host1": "10.97.0.11", "host2": "10.97.0.12"},
    key=Path("/lab/id_ed25519"),
    known_hosts=Path("/lab/known_hosts"),
    store="consul:1.8.7",
    probe="busybox:1.30.1",
    archives={"busybox:1.30.1": Path("/cache/busybox.tar"), "consul:1.8.7": Path("/cache/consul.tar")},
)


def test_lab_inventory_has_documented_format():
    assert INVENTORY_TEXT == (
        'ssh: {user: root, key: "/lab/id_ed25519", known_hosts: "/lab/known_hosts"}\n'
        "hosts:\n"
        "  host1: {address: 10.97.0.11}\n"
        "  host2: {address: 10.97.0.12}\n"
        'store: {kind: consul, image: "consul:1.8.7"}\n'
        "images:\n"
        '  probe: "busybox:1.30.1"\n'
        "  archives:\n"
        '    "busybox:1.30.1": "/cache/busybox.tar"\n'
        '    "consul:1.8.7": "/cache/consul.tar"\n'
    )


def test_inventory_omits_store_without_consul_image():
    text = lab_inventory.render_inventory(
        hosts={"host1": "10.97.0.11"},
        key=Path("/lab/id_ed25519"),
        known_hosts=Path("/lab/known_hosts"),
        store="",
        probe="busybox:1.37.0",
        archives={"busybox:1.37.0": Path("/cache/busybox.tar")},
    )
    assert "store" not in text
    assert load.parse_fleet(text).store == Store()


def test_merging_container_image_lists_keeps_first_tag_of_each_repository(tmp_path):
    for name, images in {
        "old": ["busybox:1.30", "consul:1.8.7"],
        "new": ["busybox:1.37", "etcd:3.4"],
    }.items():
        (tmp_path / name / "rootfs").mkdir(parents=True)
        (tmp_path / name / "images.json").write_text(json.dumps({it: f"{it[:4]}.tar" for it in images}))
    assert image.merge_container_images([image.Image(tmp_path / "old"), image.Image(tmp_path / "new")]) == {
        "busybox:1.30": tmp_path / "old/busy.tar",
        "consul:1.8.7": tmp_path / "old/cons.tar",
        "etcd:3.4": tmp_path / "new/etcd.tar",
    }


def test_lab_inventory_parses_as_fleet():
    fleet = load.parse_fleet(INVENTORY_TEXT)
    assert [(host.name, host.access.address) for host in fleet.hosts] == [
        ("host1", "10.97.0.11"),
        ("host2", "10.97.0.12"),
    ]
    assert fleet.hosts[0].access.known_hosts == Path("/lab/known_hosts")
    assert fleet.store.image == "consul:1.8.7"
    assert fleet.images.archives["busybox:1.30.1"].path == Path("/cache/busybox.tar")


def test_known_hosts_lists_key_under_address_and_name():
    text = lab_inventory.render_known_hosts(
        {"host1": ("10.97.0.11", "ssh-ed25519 AAAA"), "host2": ("10.97.0.12", "ssh-ed25519 BB")}
    )
    assert text == "10.97.0.11,host1 ssh-ed25519 AAAA\n10.97.0.12,host2 ssh-ed25519 BB\n"


def test_etc_hosts_lists_all_lab_hosts():
    assert lab_inventory.render_etc_hosts({"host1": "10.97.0.11", "host2": "10.97.0.12"}) == (
        "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n10.97.0.11 host1\n10.97.0.12 host2\n"
    )

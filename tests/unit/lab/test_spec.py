"""Names, addresses and arguments of a lab."""

from __future__ import annotations

import json
from ipaddress import IPv4Network

import pytest

from overweave.core.errors import LabUnavailable, UsageError
from overweave.lab import Lab, network
from overweave.lab.lab import grow_spec, make_unknown_lab_error, select_nat_hosts
from overweave.lab.spec import LabSpec, cache_root, check_lab_name, get_state_root, parse_subnet


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("OVERWEAVE_LAB_STATE", str(tmp_path))
    return tmp_path


def make_spec(**changes):
    return LabSpec(
        **{
            "name": "longname",
            "engines": ("20.10-consul", "26"),
            "subnet": "10.97.0.0/16",
            "count": 999,
            "images": ("/cache/bullseye", "/cache/trixie"),
            "cgroups": ("/sys/fs/cgroup/overweave-longname",),
            **changes,
        }
    )


def test_interface_names_are_unique_and_at_most_15_characters():
    names = {
        make_spec().bridge,
        *(
            make(n)
            for n in make_spec().host_numbers
            for make in (make_spec().get_veth_name, make_spec().plug)
        ),
    }
    assert len(names) == 1 + 2 * 999
    assert max(map(len, names)) <= 15


def test_host_addresses_start_at_offset_11():
    assert (str(make_spec().gateway), str(make_spec().address(1))) == ("10.97.0.1", "10.97.0.11")
    assert str(make_spec().address(999)) == "10.97.3.241"


def test_spec_round_trips_through_lab_json(state):
    make_spec().save()
    assert LabSpec.read("longname") == make_spec()
    assert [lab.name for lab in Lab.all()] == ["longname"]
    text = json.loads((state / "longname/lab.json").read_text())
    assert (text["version"], text["count"]) == (2, 999)
    assert [path.name for path in (state / "longname").iterdir()] == ["lab.json"]


def test_hosts_behind_nat_are_saved_in_spec_and_get_addresses_outside_lab_subnet(state):
    saved = make_spec(subnet="192.168.0.0/16", count=3, behind_nat=(2, 3))
    saved.save()
    assert LabSpec.read("longname") == saved
    assert json.loads((state / "longname/lab.json").read_text())["version"] == 3
    private_addresses = [str(saved.get_eth0_address(n)) for n in saved.host_numbers]
    assert private_addresses == ["192.168.0.11", "172.31.1.2", "172.31.1.2"], "another range than the lab's"


@pytest.mark.parametrize(
    ("hosts", "routers", "behind"), [(None, None, (2,)), (4, None, (2,)), (4, 2, (2, 4)), (4, 3, (2, 3, 4))]
)
def test_hosts_added_to_lab_can_be_behind_nat(hosts, routers, behind):
    before = make_spec(count=2, behind_nat=(2,), images=())
    assert grow_spec(before, hosts, (), None, routers).behind_nat == behind


@pytest.mark.parametrize(("hosts", "routers"), [(None, 2), (None, 0), (4, 4), (1, None)])
def test_existing_lab_refuses_shrinking_or_changing_nat_of_hosts(hosts, routers):
    with pytest.raises(UsageError, match=r"already exists: 2 hosts, .*, 1 behind routers\n"):
        grow_spec(make_spec(count=2, behind_nat=(2,), images=()), hosts, (), None, routers)


def test_nat_host_count_above_host_count_is_refused():
    with pytest.raises(UsageError) as caught:
        select_nat_hosts(3, 2)
    assert str(caught.value) == ("3 of 2 hosts can't be behind routers\n  -> choose --behind-nat from 0 to 2")


def test_docker_versions_are_assigned_to_hosts_round_robin():
    hosts = Lab(make_spec(count=3)).hosts
    assert [host.engine for host in hosts] == ["20.10-consul", "26", "20.10-consul"]
    assert [str(make_spec().image(n)) for n in (1, 2, 3)] == [
        "/cache/bullseye",
        "/cache/trixie",
        "/cache/bullseye",
    ]


def test_distro_profiles_are_assigned_to_hosts_round_robin_and_fixed_after_creation(state):
    made = make_spec(count=4, engines=("28",), images=(), profiles=("ubuntu+cloud+fresh", "rhel", "debian"))
    made.save()
    assert LabSpec.read("longname") == made
    assert json.loads((state / "longname/lab.json").read_text())["version"] == 4
    first = {"ubuntu", "cloud", "fresh"}
    assert [made.get_profiles(n) for n in made.host_numbers] == [first, {"rhel"}, set(), first]
    assert make_spec().get_profiles(1) == set()
    with pytest.raises(
        UsageError, match=r"already exists: 4 hosts like ubuntu\+cloud\+fresh,rhel,debian, 28"
    ):
        grow_spec(made, None, (), None, None, ("rhel",))


@pytest.mark.parametrize(
    ("like", "engines", "message"),
    [
        (["ubuntu+rhel"], [], "a host can't be like ubuntu and rhel at once"),
        (["rhel", "suse+cloud"], [], "there is no profile 'suse' for lab hosts"),
        (["rhel+"], [], "there is no profile '' for lab hosts"),
        (["cloud", "cloud+fresh"], ["26", "28", "28"], "host4 can't be like fresh with the engine 26"),
    ],
)
def test_unknown_or_conflicting_host_profiles_are_refused(like, engines, message):
    with pytest.raises(UsageError) as caught:
        Lab.up("t9", like=like, engines=engines)
    assert caught.value.message == message


def write_lab_json(state, **fields):
    (state / "longname").mkdir()
    (state / "longname/lab.json").write_text(json.dumps(fields))


def test_legacy_lab_json_without_engines_is_read(state):
    write_lab_json(
        state,
        name="longname",
        suite="bullseye",
        subnet="10.97.0.0/16",
        count=2,
        image="/cache/bullseye",
        cgroups=["/sys/fs/cgroup/overweave-longname"],
    )
    assert LabSpec.read("longname") == make_spec(
        count=2, engines=("20.10-consul",), images=("/cache/bullseye",)
    )


def test_lab_json_of_newer_version_is_refused(state):
    write_lab_json(state, version=6, name="longname")
    with pytest.raises(LabUnavailable) as caught:
        Lab.load("longname")
    assert str(caught.value) == (
        "lab 'longname' was made by a later Overweave: lab.json has version 6, not 5\n"
        "  -> use that version of Overweave, also to take the lab down"
    )


@pytest.mark.parametrize("name", ["", "Lab", "1lab", "my-lab", "longerthan", "lab/..", "a b"])
def test_lab_name_unfit_for_interface_names_is_refused(name):
    with pytest.raises(UsageError) as caught:
        check_lab_name(name)
    assert str(caught.value) == (
        f"'{name}' can't be the name of a lab\n"
        "  -> use 1 to 8 lower-case letters and digits, starting with a letter: it becomes part of "
        "interface names"
    )


@pytest.mark.parametrize("count", [0, 245])
def test_host_count_outside_subnet_capacity_is_refused(count):
    with pytest.raises(UsageError) as caught:
        make_spec(subnet="10.97.0.0/24", count=count)
    assert str(caught.value) == (
        f"a lab in 10.97.0.0/24 has 1 to 244 hosts, not {count}\n  -> choose fewer --hosts, or a larger "
        "--subnet"
    )


def test_subnet_with_host_bits_is_refused():
    with pytest.raises(UsageError) as caught:
        parse_subnet("10.97.0.1/24")
    assert str(caught.value) == (
        "'10.97.0.1/24' can't be the subnet of a lab: 10.97.0.1/24 has host bits set\n"
        "  -> write it like 10.96.1.0/24"
    )


def test_loading_unknown_lab_raises_usage_error():
    with pytest.raises(UsageError) as caught:
        Lab.load("t9")
    assert caught.value.message == "there is no lab 't9'"


@pytest.mark.parametrize(
    ("there", "hint"),
    [((), "`overweave lab.up` makes one"), (("six", "t1"), "choose one with --name: six, t1")],
)
def test_unknown_lab_error_lists_existing_labs(there, hint):
    assert str(make_unknown_lab_error("lab", there)) == f"there is no lab 'lab'\n  -> {hint}"


def test_unknown_host_error_lists_lab_hosts():
    with pytest.raises(UsageError) as caught:
        Lab(make_spec(count=3)).host("web1")
    assert str(caught.value) == "lab 'longname' has no host 'web1'\n  -> its hosts are host1 to host3"


def test_cache_path_unsafe_in_mount_options_is_refused(monkeypatch):
    monkeypatch.setenv("OVERWEAVE_LAB_CACHE", "/a,b")
    with pytest.raises(UsageError) as caught:
        cache_root()
    assert str(caught.value) == (
        "OVERWEAVE_LAB_CACHE is '/a,b'\n"
        "  -> give an absolute path of letters, digits and . _ - only, because it becomes a mount option"
    )
    monkeypatch.delenv("OVERWEAVE_LAB_CACHE")
    monkeypatch.delenv("OVERWEAVE_LAB_STATE")
    assert (str(cache_root()), str(get_state_root())) == (
        "/var/cache/overweave/lab",
        "/var/lib/overweave/lab",
    )


def test_free_subnet_avoids_used_and_reserved_subnets():
    promised = [IPv4Network("10.96.0.0/17"), IPv4Network("10.96.128.0/24")]
    used = network.list_used_subnets()
    free = network.choose_free_subnet(None, promised)
    assert free.subnet_of(IPv4Network("10.96.128.0/17"))
    assert not any(other.overlaps(free) for other in [*promised, *used])


def test_a_subnet_in_use_is_refused():
    with pytest.raises(LabUnavailable) as caught:
        network.choose_free_subnet(IPv4Network("127.0.0.0/24"), [])
    assert str(caught.value) == (
        "127.0.0.0/24 is in use: this machine or a lab has 127.0.0.0/8\n  -> choose another one with --subnet"
    )

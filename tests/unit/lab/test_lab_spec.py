"""Names, addresses and arguments of a lab."""

from __future__ import annotations

import json
from ipaddress import IPv4Network

import pytest

from overweave.core.errors import LabUnavailable, UsageError
from overweave.lab import Lab, network
from overweave.lab.lab import grown, last_hosts, no_lab
from overweave.lab.spec import Spec, cache_root, check_name, parse_subnet, state_root


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("OVERWEAVE_LAB_STATE", str(tmp_path))
    return tmp_path


def spec(**changes):
    return Spec(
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


def test_interface_names_fit_the_kernel_and_differ():
    names = {spec().bridge, *(make(n) for n in spec().numbers for make in (spec().veth, spec().plug))}
    assert len(names) == 1 + 2 * 999
    assert max(map(len, names)) <= 15


def test_addresses_begin_at_eleven():
    assert (str(spec().gateway), str(spec().address(1))) == ("10.97.0.1", "10.97.0.11")
    assert str(spec().address(999)) == "10.97.3.241"


def test_a_spec_survives_the_process(state):
    spec().save()
    assert Spec.read("longname") == spec()
    assert [lab.name for lab in Lab.all()] == ["longname"]
    text = json.loads((state / "longname/lab.json").read_text())
    assert (text["version"], text["count"]) == (2, 999)
    assert [path.name for path in (state / "longname").iterdir()] == ["lab.json"]


def test_hosts_behind_routers_are_remembered(state):
    made = spec(subnet="192.168.0.0/16", count=3, behind_nat=(2, 3))
    made.save()
    assert Spec.read("longname") == made
    assert json.loads((state / "longname/lab.json").read_text())["version"] == 3
    own = [str(made.own_address(n)) for n in made.numbers]
    assert own == ["192.168.0.11", "172.31.1.2", "172.31.1.2"], "another range than the lab's"


@pytest.mark.parametrize(
    ("hosts", "routers", "behind"), [(None, None, (2,)), (4, None, (2,)), (4, 2, (2, 4)), (4, 3, (2, 3, 4))]
)
def test_new_hosts_of_a_lab_can_have_routers(hosts, routers, behind):
    before = spec(count=2, behind_nat=(2,), images=())
    assert grown(before, hosts, (), None, routers).behind_nat == behind


@pytest.mark.parametrize(("hosts", "routers"), [(None, 2), (None, 0), (4, 4), (1, None)])
def test_hosts_of_a_lab_keep_their_place(hosts, routers):
    with pytest.raises(UsageError, match=r"already exists: 2 hosts, .*, 1 behind routers\n"):
        grown(spec(count=2, behind_nat=(2,), images=()), hosts, (), None, routers)


def test_no_more_hosts_than_there_are_can_have_routers():
    with pytest.raises(UsageError) as caught:
        last_hosts(3, 2)
    assert str(caught.value) == ("3 of 2 hosts can't be behind routers\n  -> choose --behind-nat from 0 to 2")


def test_hosts_take_the_engines_in_turn():
    hosts = Lab(spec(count=3)).hosts
    assert [host.engine for host in hosts] == ["20.10-consul", "26", "20.10-consul"]
    assert [str(spec().image(n)) for n in (1, 2, 3)] == [
        "/cache/bullseye",
        "/cache/trixie",
        "/cache/bullseye",
    ]


def test_hosts_take_the_profiles_in_turn_and_keep_them(state):
    made = spec(count=4, engines=("28",), images=(), profiles=("ubuntu+cloud+fresh", "rhel", "debian"))
    made.save()
    assert Spec.read("longname") == made
    assert json.loads((state / "longname/lab.json").read_text())["version"] == 4
    first = {"ubuntu", "cloud", "fresh"}
    assert [made.like(n) for n in made.numbers] == [first, {"rhel"}, set(), first]
    assert spec().like(1) == set()
    with pytest.raises(
        UsageError, match=r"already exists: 4 hosts like ubuntu\+cloud\+fresh,rhel,debian, 28"
    ):
        grown(made, None, (), None, None, ("rhel",))


@pytest.mark.parametrize(
    ("like", "engines", "message"),
    [
        (["ubuntu+rhel"], [], "a host can't be like ubuntu and rhel at once"),
        (["rhel", "suse+cloud"], [], "there is no profile 'suse' for lab hosts"),
        (["rhel+"], [], "there is no profile '' for lab hosts"),
        (["cloud", "cloud+fresh"], ["26", "28", "28"], "host4 can't be like fresh with the engine 26"),
    ],
)
def test_profiles_that_no_host_can_have_are_refused(like, engines, message):
    with pytest.raises(UsageError) as caught:
        Lab.up("t9", like=like, engines=engines)
    assert caught.value.message == message


def write(state, **found):
    (state / "longname").mkdir()
    (state / "longname/lab.json").write_text(json.dumps(found))


def test_a_lab_of_the_time_before_engines_is_read(state):
    write(
        state,
        name="longname",
        suite="bullseye",
        subnet="10.97.0.0/16",
        count=2,
        image="/cache/bullseye",
        cgroups=["/sys/fs/cgroup/overweave-longname"],
    )
    assert Spec.read("longname") == spec(count=2, engines=("20.10-consul",), images=("/cache/bullseye",))


def test_a_lab_of_a_later_version_is_refused(state):
    write(state, version=5, name="longname")
    with pytest.raises(LabUnavailable) as caught:
        Lab.load("longname")
    assert str(caught.value) == (
        "lab 'longname' was made by a later Overweave: lab.json has version 5, not 4\n"
        "  -> use that version of Overweave, also to take the lab down"
    )


@pytest.mark.parametrize("name", ["", "Lab", "1lab", "my-lab", "longerthan", "lab/..", "a b"])
def test_a_name_that_no_interface_could_have_is_refused(name):
    with pytest.raises(UsageError) as caught:
        check_name(name)
    assert str(caught.value) == (
        f"'{name}' can't be the name of a lab\n"
        "  -> use 1 to 8 lower-case letters and digits, starting with a letter: it becomes part of "
        "interface names"
    )


@pytest.mark.parametrize("count", [0, 245])
def test_a_subnet_has_only_so_much_room(count):
    with pytest.raises(UsageError) as caught:
        spec(subnet="10.97.0.0/24", count=count)
    assert str(caught.value) == (
        f"a lab in 10.97.0.0/24 has 1 to 244 hosts, not {count}\n  -> choose fewer --hosts, or a larger "
        "--subnet"
    )


def test_a_subnet_that_is_none_is_refused():
    with pytest.raises(UsageError) as caught:
        parse_subnet("10.97.0.1/24")
    assert str(caught.value) == (
        "'10.97.0.1/24' can't be the subnet of a lab: 10.97.0.1/24 has host bits set\n"
        "  -> write it like 10.96.1.0/24"
    )


def test_a_lab_that_is_not_there():
    with pytest.raises(UsageError) as caught:
        Lab.load("t9")
    assert caught.value.message == "there is no lab 't9'"


@pytest.mark.parametrize(
    ("there", "hint"),
    [((), "`fab lab.up` makes one"), (("six", "t1"), "choose one with --name: six, t1")],
)
def test_where_a_lab_is_not_there_those_that_are_are_named(there, hint):
    assert str(no_lab("lab", there)) == f"there is no lab 'lab'\n  -> {hint}"


def test_a_host_that_is_not_there():
    with pytest.raises(UsageError) as caught:
        Lab(spec(count=3)).host("web1")
    assert str(caught.value) == "lab 'longname' has no host 'web1'\n  -> its hosts are host1 to host3"


def test_folders_that_would_spoil_mount_options_are_refused(monkeypatch):
    monkeypatch.setenv("OVERWEAVE_LAB_CACHE", "/a,b")
    with pytest.raises(UsageError) as caught:
        cache_root()
    assert str(caught.value) == (
        "OVERWEAVE_LAB_CACHE is '/a,b'\n"
        "  -> give an absolute path of letters, digits and . _ - only, because it becomes a mount option"
    )
    monkeypatch.delenv("OVERWEAVE_LAB_CACHE")
    monkeypatch.delenv("OVERWEAVE_LAB_STATE")
    assert (str(cache_root()), str(state_root())) == ("/var/cache/overweave/lab", "/var/lib/overweave/lab")


def test_the_next_free_subnet_is_taken():
    promised = [IPv4Network("10.96.0.0/17"), IPv4Network("10.96.128.0/24")]
    used = network.used_subnets()
    free = network.free_subnet(None, promised)
    assert free.subnet_of(IPv4Network("10.96.128.0/17"))
    assert not any(other.overlaps(free) for other in [*promised, *used])


def test_a_subnet_in_use_is_refused():
    with pytest.raises(LabUnavailable) as caught:
        network.free_subnet(IPv4Network("127.0.0.0/24"), [])
    assert str(caught.value) == (
        "127.0.0.0/24 is in use: this machine or a lab has 127.0.0.0/8\n  -> choose another one with --subnet"
    )

"""Resolving a trace argument to a container, and the errors when none or several match."""

from __future__ import annotations

import pytest

from overweave.core.errors import UsageError
from overweave.remote.facts.docker.containers import ListedContainer
from overweave.traffic.trace.find_container import choose_container

CONTAINERS = [
    ListedContainer("host1", "web", "aaaa1111" + "0" * 56, True),
    ListedContainer("host1", "cafe", "bbbb2222" + "0" * 56, True),
    ListedContainer("host2", "web", "cafe3333" + "0" * 56, False),
    ListedContainer("host2", "db", "dddd4444" + "0" * 56, True),
]


@pytest.mark.parametrize(
    ("word", "found"),
    [
        ("db", 3),
        ("host2:web", 2),
        ("host1:web", 0),
        ("aaaa", 0),
        ("dddd4444", 3),
        ("cafe", 1),
        ("cafe3333", 2),
        ("host2:cafe", 2),
    ],
)
def test_container_is_chosen_by_name_before_id_prefix(word, found):
    assert choose_container(word, CONTAINERS, {}) == CONTAINERS[found]


@pytest.mark.parametrize(
    ("word", "silent", "said"),
    [
        ("web", {}, "'web' is ambiguous: host1:web, host2:web\n  -> say which one you mean, as in host1:web"),
        ("dbx", {}, "there is no container 'dbx'\n  -> did you mean host2:db?"),
        (
            "host1:db",
            {},
            "there is no container 'db' on host1\n  -> there are host1:web, host1:cafe",
        ),
        (
            "zzz",
            {"host3": "the engine does not answer"},
            "there is no container 'zzz'; host3 was not asked: the engine does not answer\n"
            "  -> there are host1:web, host1:cafe, host2:web, host2:db",
        ),
        (
            "host9:db",
            {"host3": "down"},
            "'host9:db': there is no host host9 here\n  -> the hosts are host1, host2, host3",
        ),
        (
            "\x1b[31m",
            {},
            "there is no container '[31m'\n  -> there are host1:web, host1:cafe, host2:web, host2:db",
        ),
    ],
)
def test_unknown_or_ambiguous_container_raises_error_with_hint(word, silent, said):
    with pytest.raises(UsageError) as caught:
        choose_container(word, CONTAINERS, silent)
    assert str(caught.value) == said


def test_hint_suggests_docker_run_when_no_containers_exist():
    with pytest.raises(UsageError) as caught:
        choose_container("web", [], {})
    assert str(caught.value) == (
        "there is no container 'web'\n  -> no host has any container: start one with `docker run`"
    )


def test_hint_truncates_long_container_list():
    many = [ListedContainer("h", f"c{n}", f"{n:064x}", True) for n in range(100)]
    with pytest.raises(UsageError) as caught:
        choose_container("nothing-like-it", many, {})
    assert caught.value.hint.endswith("h:c7 and 92 more")

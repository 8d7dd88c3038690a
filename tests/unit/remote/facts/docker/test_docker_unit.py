"""Tests what systemd's output says about docker.service, with files of real hosts and packages."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.remote.facts.answers import answer_queries

from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker import docker_unit
from overweave.remote.facts.docker.docker_unit import (
    DROP_IN,
    DROP_IN_FOLDER,
    FORMER_DROP_IN,
    parse_exec_starts,
    pick_effective_exec_start,
    question,
)

CAPTURED = (Path(__file__).parents[1] / "captured" / "debian11-with-drop-in.cat").read_text()
DEBIAN_EXEC_START = "/usr/sbin/dockerd -H fd:// --containerd=/run/containerd/containerd.sock $DOCKER_OPTS"
DOCKER_CE = """\
# /lib/systemd/system/docker.service
[Unit]
Description=Docker Application Container Engine
After=network-online.target docker.socket firewalld.service containerd.service time-set.target

[Service]
Type=notify
# the default is not to use systemd for cgroups because the delegate issues still
# exists and systemd currently does not support the cgroup feature set required
ExecStart=/usr/bin/dockerd -H fd:// --containerd=/run/containerd/containerd.sock
ExecReload=/bin/kill -s HUP $MAINPID
Restart=always

[Install]
WantedBy=multi-user.target
"""
CE_EXEC_START = "/usr/bin/dockerd -H fd:// --containerd=/run/containerd/containerd.sock"
SYSTEMCTL_SHOW = (
    "MainPID=921\nExecMainStartTimestampMonotonic=2206673423\nLoadState=loaded\nActiveState=active\n"
)


def format_drop_in(path, text):
    return f"\n# {path}\n{text}"


def parse_unit_facts(cat, shown=SYSTEMCTL_SHOW, **more):
    defaults = {'echo "$overweave_unit"': shown, "systemctl cat": cat}
    return question.parse(answer_queries(question.queries, defaults | more))


def test_captured_debian_11_unit_with_drop_in_is_parsed():
    drop_in_text = CAPTURED.partition(f"# {FORMER_DROP_IN}\n")[2]
    found = parse_unit_facts(
        CAPTURED,
        **{
            f'cat "$1"\' sh {FORMER_DROP_IN}': drop_in_text,
            "cmdline": "/usr/sbin/dockerd\0-H\0fd://\0--cluster-store=consul://10.96.0.11:8500\0",
            "/etc/default/docker": "DOCKER_OPTS='--debug'\n",
        },
    )
    assert (found.exec_start, found.drop_in, found.overridden_by) == (DEBIAN_EXEC_START, drop_in_text, "")
    assert found.drop_ins == (FORMER_DROP_IN,)
    assert (found.active, found.main_pid, found.started) == (True, 921, 2206673423)
    assert found.arguments == ("/usr/sbin/dockerd", "-H", "fd://", "--cluster-store=consul://10.96.0.11:8500")
    assert found.environment == "DOCKER_OPTS='--debug'\n"


def test_failed_engine_has_no_pid_or_arguments():
    found = parse_unit_facts(DOCKER_CE, shown="LoadState=loaded\nActiveState=failed\nMainPID=0\n")
    assert (found.active, found.main_pid, found.started, found.arguments) == (False, 0, 0, ())


def test_unit_is_parsed_despite_deleted_drop_in():
    """A run that is interrupted before systemd reloads its units leaves this state."""
    found = parse_unit_facts((1, DOCKER_CE))
    assert (found.exec_start, found.main_pid) == (CE_EXEC_START, 921)


@pytest.mark.parametrize(
    ("shown", "files"),
    [
        ("LoadState=not-found\nActiveState=inactive\n", (1, "")),
        ("LoadState=masked\nActiveState=inactive\n", "# /etc/systemd/system/docker.service\n"),
        (SYSTEMCTL_SHOW, (1, "No files found for docker.service.")),
        ("", ""),
    ],
)
def test_missing_or_masked_docker_service_is_reported_as_absent(shown, files):
    assert parse_unit_facts(files, shown=shown) == Absent("systemd has no unit docker.service")


OVERWEAVE_DROP_IN_LISTING = format_drop_in(
    DROP_IN, "[Service]\nExecStart=\nExecStart=/ours --cluster-store=x\n"
)


@pytest.mark.parametrize(
    ("cat", "exec_start", "overridden_by"),
    [
        pytest.param(DOCKER_CE, CE_EXEC_START, "", id="docker-ce"),
        pytest.param(CAPTURED.partition("\n# /etc")[0], DEBIAN_EXEC_START, "", id="Debian 11"),
        pytest.param(DOCKER_CE + OVERWEAVE_DROP_IN_LISTING, CE_EXEC_START, "", id="ours is not counted"),
        pytest.param(
            DOCKER_CE
            + format_drop_in(
                "/etc/systemd/system/docker.service.d/10-proxy.conf",
                "[Service]\nEnvironment=HTTP_PROXY=http://p:3128\n",
            ),
            CE_EXEC_START,
            "",
            id="a drop-in about something else",
        ),
        pytest.param(
            DOCKER_CE
            + format_drop_in(
                "/etc/systemd/system/docker.service.d/override.conf",
                "[Service]\nExecStart=\nExecStart=/usr/bin/dockerd --tlsverify\n",
            ),
            "/usr/bin/dockerd --tlsverify",
            "",
            id="a drop-in that resets ExecStart",
        ),
        pytest.param(
            DOCKER_CE
            + format_drop_in("/run/systemd/system/docker.service.d/10-x.conf", "[Service]\nExecStart=\n"),
            "",
            "",
            id="only reset",
        ),
        pytest.param(
            DOCKER_CE
            + OVERWEAVE_DROP_IN_LISTING
            + format_drop_in(
                "/etc/systemd/system/docker.service.d/zzz.conf",
                "[Service]\nExecStart=\nExecStart=/usr/bin/dockerd --debug\n",
            ),
            "/usr/bin/dockerd --debug",
            "/etc/systemd/system/docker.service.d/zzz.conf",
            id="one that sorts after ours",
        ),
        pytest.param(
            DOCKER_CE
            + format_drop_in(
                "/etc/systemd/system/docker.service.d/zzz.conf",
                "[Service]\nExecStart=\nExecStart=/usr/bin/dockerd --debug\n",
            ),
            "/usr/bin/dockerd --debug",
            "/etc/systemd/system/docker.service.d/zzz.conf",
            id="one that will sort after ours before ours is there",
        ),
        pytest.param(
            DOCKER_CE.replace("-H fd:// ", "\\\n    -H fd:// \\\n\t"),
            CE_EXEC_START,
            "",
            id="continued lines",
        ),
        pytest.param(
            DOCKER_CE.replace("-H fd:// ", "\\\n# on the socket\n; of systemd\n    -H fd:// \\\n    "),
            CE_EXEC_START,
            "",
            id="comments between continued lines",
        ),
        pytest.param(
            DOCKER_CE.replace("ExecStart=", "# /etc/docker/daemon.json has the rest\nExecStart="),
            CE_EXEC_START,
            "",
            id="a comment that begins with a path",
        ),
        pytest.param(
            DOCKER_CE.replace("ExecStart=/usr", "#ExecStart=/wrong\n  ;ExecStart=/wrong\n  ExecStart = /usr"),
            CE_EXEC_START,
            "",
            id="comments and spaces around the sign",
        ),
        pytest.param(
            DOCKER_CE
            + format_drop_in("/etc/x.d/1.conf", "[X-Other]\nExecStart=/wrong\nExecStartPre=/wrong\n"),
            CE_EXEC_START,
            "",
            id="other sections and other keys",
        ),
        pytest.param(
            DOCKER_CE.replace(CE_EXEC_START, "/usr/bin/dockerd --label 'a b=\"c\"' $OPTS"),
            "/usr/bin/dockerd --label 'a b=\"c\"' $OPTS",
            "",
            id="quotes stay as they are",
        ),
    ],
)
def test_exec_start_is_read_ignoring_our_drop_in_and_any_file_overriding_ours_is_named(
    cat, exec_start, overridden_by
):
    found = parse_unit_facts(cat)
    assert (found.exec_start, found.overridden_by) == (exec_start, overridden_by)


OVERWEAVE_DROP_IN = "[Service]\nExecStart=\nExecStart=/ours --cluster-store=x\n"
USER_DROP_IN = "[Service]\nExecStart=\nExecStart=/usr/bin/dockerd --debug\n"


@pytest.mark.parametrize(
    ("ours", "users", "overridden"),
    [
        ([FORMER_DROP_IN], "10-mine.conf", False),
        ([FORMER_DROP_IN], "override.conf", True),
        ([DROP_IN], "override.conf", False),
        ([FORMER_DROP_IN, DROP_IN], "override.conf", False),
    ],
)
def test_users_override_conf_takes_precedence_over_our_old_drop_in_but_not_current_one(
    ours, users, overridden
):
    users = f"{DROP_IN_FOLDER}/{users}"
    texts = dict.fromkeys(ours, OVERWEAVE_DROP_IN) | {users: USER_DROP_IN}
    found = parse_unit_facts(
        DOCKER_CE + "".join(format_drop_in(path, texts[path]) for path in sorted(texts)),
        **{f'cat "$1"\' sh {path}': OVERWEAVE_DROP_IN for path in ours},
    )
    assert (found.exec_start, found.drop_in) == ("/usr/bin/dockerd --debug", OVERWEAVE_DROP_IN)
    assert found.drop_ins == tuple(ours)
    assert found.overridden_by == (users if overridden else "")
    assert not found.always_overridden


def test_exec_start_settings_are_listed_with_source_file():
    assert parse_exec_starts(DOCKER_CE + OVERWEAVE_DROP_IN_LISTING) == [
        ("/lib/systemd/system/docker.service", CE_EXEC_START),
        (DROP_IN, ""),
        (DROP_IN, "/ours --cluster-store=x"),
    ]


@pytest.mark.parametrize(
    ("values", "line"), [([], ""), (["a"], "a"), (["a", ""], ""), (["a", "", "b"], "b"), (["", "a"], "a")]
)
def test_empty_exec_start_resets_earlier_values(values, line):
    assert pick_effective_exec_start(values) == line


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("", 0),
        ("net:[1]\nnet:[1]\nnet:[1]\n\n", 0),
        ("net:[1]\nnet:[1]\nnet:[2]\nnet:[3]\n\nnet:[3]\nnet:[4]\n", 1),
        ("net:[1]\nnet:[2]\nnet:[2]\n\n", 2),
    ],
)
def test_dockerd_threads_stuck_in_deleted_network_namespaces_are_counted(text, count):
    assert docker_unit.count_stray_threads(text) == count


LINES = st.sampled_from(
    [
        "# /a", "# b", "[Service]", "[Unit]", "ExecStart=", "ExecStart=/x \\", "\\", "", " y", ";", "=",
        "MainPID=x",
        "MainPID=3", "LoadState=loaded", "ExecMainStartTimestampMonotonic=" + "9" * 5000,
    ]
)  # fmt: skip


@given(st.lists(st.tuples(st.integers(0, 2), st.lists(LINES | st.text(max_size=9), max_size=9))))
def test_unit_parser_raises_only_expected_errors_on_random_output(said):
    texts = [(status, "\n".join(lines)) for status, lines in said]
    results = [
        type(r)(r.command, *(texts[i % len(texts)] if texts else (0, "")), "")
        for i, r in enumerate(answer_queries(question.queries, {}))
    ]
    try:
        question.parse(results)
    except (ValueError, KeyError, TypeError, AttributeError):
        return

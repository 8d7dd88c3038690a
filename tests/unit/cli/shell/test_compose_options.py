"""After a task that Compose has too, each of Compose's options means what it means there, or is refused."""

from __future__ import annotations

import shlex

import pytest
from invoke.exceptions import Exit
from tests.unit.cli.shell.test_mistakes import parse_line

from overweave.core.stop_limit import OWN_GRACE_PERIODS, StopLimit

ANYWAY = {}
"""The task does that without the option, or has no output to which it applies."""
NO_DRY_RUN = {"--dry-run": "no dry run"}
DRY_RUN = {"--dry-run": {"dry_run": True}}
STOP_TIME = {"stop_limit": StopLimit(60)}
BOTH_TIMES = {"timeout": 60, "stop_limit": StopLimit(least_seconds=60)}
WAITS = {"--wait": ANYWAY, "--wait-timeout 60": {"timeout": 60}}
COMMAND_OPTIONS = {
    **NO_DRY_RUN,
    "-d|--detach": "runs for as long as",
    "-e|--env A=b": {"env": ["A=b"]},
    "-i|--interactive|-t|--tty": ANYWAY,
    "-T|--no-tty|--no-TTY": {"no_tty": True},
    "-u|--user ann": {"user": "ann"},
    "-w|--workdir /app": {"workdir": "/app"},
}
OPTIONS = {
    "up": {
        **DRY_RUN,
        **WAITS,
        "--abort-on-container-exit|--abort-on-container-failure": "`overweave run SERVICE`",
        "--exit-code-from web": "`overweave run SERVICE`",
        "--always-recreate-deps": "--force-recreate web db",
        "--attach|--no-attach web": "`overweave logs -f`",
        "--attach-dependencies|--menu": "`overweave logs -f`",
        "--build": {"build": True},
        "-d|--detach|--no-log-prefix|--timestamps|--quiet-build|--quiet-pull": ANYWAY,
        "--force-recreate": {"force_recreate": True},
        "--no-build": {"no_build": True},
        "--no-color": {"no_color": True},
        "--no-deps": {"no_deps": True},
        "--no-recreate": "`overweave start`",
        "--no-start": "--dry-run",
        "--pull always": {"pull": True},
        "--pull missing": ANYWAY,
        "--pull never": "`pull_policy`",
        "--remove-orphans": {"remove_orphans": True},
        "-V|--renew-anon-volumes": "`overweave down --volumes`",
        "--scale web=2": "--place",
        "-t 60": STOP_TIME,
        "--timeout 60": BOTH_TIMES,
        "-w|--watch": "after each change",
        "-y|--yes": {"yes": True},
    },
    "down": {
        **DRY_RUN,
        "--remove-orphans": ANYWAY,
        "--rmi all": "`docker image prune`",
        "-t|--timeout 60": STOP_TIME,
        "-v": "--volumes",
        "--volumes": {"volumes": True},
    },
    "start": DRY_RUN | WAITS,
    "stop": {**DRY_RUN, "-t|--timeout 60": STOP_TIME},
    "restart": {
        **DRY_RUN,
        "--no-deps": "`overweave stop SERVICE`",
        "-t 60": STOP_TIME,
        "--timeout 60": BOTH_TIMES,
    },
    "ps": {
        **NO_DRY_RUN,
        "-a|--all|--no-trunc|--orphans": ANYWAY,
        "--filter|--format|--status x": "`overweave ps --json`",
        "-q|--quiet|--services": "`overweave ps --json`",
    },
    "logs": {
        **NO_DRY_RUN,
        "-f|--follow": {"follow": True},
        "--index 1": "each line begins with",
        "--no-log-prefix": "each line begins with",
        "--no-color": {"no_color": True},
        "--since 5m": {"since": "5m"},
        "-n|--tail 5": {"tail": "5"},
        "-t|--timestamps": {"timestamps": True},
        "--until 5m": "--since",
    },
    "exec": {**COMMAND_OPTIONS, "--index 2": {"index": 2}, "--privileged": "`docker exec --privileged`"},
    "run": {
        **COMMAND_OPTIONS,
        "--build": {"build": True},
        "--cap-add|--cap-drop|-l|--label|--name|-v|--volume x": "a service with a profile",
        "--use-aliases": "a service with a profile",
        "--entrypoint sh": {"entrypoint": "sh"},
        "--env-from-file x": "-e NAME",
        "--no-deps": {"no_deps": True},
        "-p|--publish 80": "`overweave forward",
        "-p [::1]:8080:80/tcp": "`overweave forward",
        "-P|--service-ports": "`overweave forward",
        "--pull always": {"pull": True},
        "-q|--quiet": {"quiet": True},
        "--quiet-build|--quiet-pull|--rm": ANYWAY,
        "--remove-orphans": "`overweave up --remove-orphans`",
    },
    "cp": {
        **NO_DRY_RUN,
        "--all": "`docker cp`",
        "-a|--archive": {"archive": True},
        "-L|--follow-link": {"follow_link": True},
        "--index 2": {"index": 2},
    },
    "watch": {**NO_DRY_RUN, "--no-up|--prune": "`overweave up`", "--quiet": {"quiet": True}},
}
"""All options of Compose 5 by task, each with what it changes, or with a part of the advice in its error."""
ARGUMENTS = {"exec": "web sh", "run": "web sh", "cp": "web:/a ."}


def list_spellings(entry):
    """Return each flag of an entry with its value, in all the ways in which Compose takes that."""
    flags, _, value = entry.partition(" ")
    return [
        f"{flag}{joint}{value}"
        for flag in flags.split("|")
        for joint in ([""] if not value else [" ", "="] if flag.startswith("--") else [" ", "=", ""])
    ]


def read_line(line):
    """Return all that a command line says, to the task and to the program."""
    program = parse_line(line)
    said = {f"--{max(argument.names, key=len)}": argument.value for argument in program.args.values()}
    limit = getattr(program.core, "stop_limit", OWN_GRACE_PERIODS)
    return {**said, **program.tasks[0].as_kwargs, "command": program.core.command, "stop_limit": limit}


def read_error(line):
    with pytest.raises(Exit) as raised:
        parse_line(line)
    assert raised.value.code == 2
    return " ".join(raised.value.message.split())


@pytest.mark.parametrize(("task", "entry"), [(task, entry) for task in OPTIONS for entry in OPTIONS[task]])
def test_option_means_what_it_means_in_compose_or_is_refused_with_advice(task, entry):
    meaning, arguments = OPTIONS[task][entry], ARGUMENTS.get(task, "")
    plain = read_line(f"{task} {arguments}")
    for line in (f"{task} {typed} {arguments}" for typed in list_spellings(entry)):
        if isinstance(meaning, str):
            assert meaning in read_error(line), line
        else:
            assert read_line(line) == plain | meaning, line


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("up -dt60 web", "up -t 60 web"),
        ("up --timeout 60 --wait-timeout 300", "up -t 60 --wait-timeout 300"),
        ("up --wait-timeout 0", "up"),
        ("up --build=true --detach=true", "up --build"),
        ("logs -tfn5", "logs --timestamps --follow --tail 5"),
        ("logs -n -1", "logs --tail=-1"),
        ("exec -itu root -iw/app db sh", "exec --user root --workdir /app db sh"),
        ("exec -- db ls -v", "exec db ls -v"),
        ("stop -- web", "stop web"),
        ("run -p shop web", "run --project shop web"),
    ],
)
def test_other_ways_to_write_options(typed, meant):
    assert read_line(typed) == read_line(meant)


@pytest.mark.parametrize(
    ("typed", "meaning"),
    [
        ("-t 5 stop -t 60", {"--connect-timeout": 5, "stop_limit": StopLimit(60)}),
        ("stop --connect-timeout 5", {"--connect-timeout": 5, "stop_limit": OWN_GRACE_PERIODS}),
        ("stop -t 0", {"stop_limit": StopLimit(0)}),
        ("stop -t -1", {"stop_limit": StopLimit(-1)}),
        ("up -t 5 --timeout 90", {"timeout": 90, "stop_limit": StopLimit(5, 90)}),
        ("start --timeout 90", {"timeout": 90, "stop_limit": OWN_GRACE_PERIODS}),
        ("-v down", {"verbose": True, "volumes": False}),
        ("down --verbose", {"verbose": True, "volumes": False}),
        ("-q ps", {"quiet": True}),
        ("up -v", {"verbose": True}),
        ("run web ls -v -t 5", {"verbose": False, "command": "ls -v -t 5"}),
    ],
)
def test_our_own_flags_keep_their_meaning_elsewhere(typed, meaning):
    said = read_line(typed)
    assert {name: said[name] for name in meaning} == meaning


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("down -yv", "--volumes"),
        ("ps -aq", "--json"),
        ("run -itd web", "runs for as long as"),
        ("stop -t", "-t needs a value"),
        ("stop -t web", "'web' is not a number"),
        ("exec --tty=false web sh", "-T gives"),
        ("down -- web", "`overweave stop web`"),
        ("deploy up -t 60", "a command of its own"),
        ("status down -v", "--volumes"),
    ],
)
def test_flag_is_refused_wherever_it_would_be_misread(typed, said):
    assert said in read_error(typed)


def test_i_names_a_key_only_before_a_file_that_is_one(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "web").write_text("a program with the name of its service")
    (tmp_path / "key").write_text("-----BEGIN OPENSSH PRIVATE KEY-----\n")
    assert read_line("exec -i web sh") == read_line("exec web sh")
    for key in ("key", str(tmp_path / "key")):
        said = read_line(f"exec -i {shlex.quote(key)} web sh")
        assert (said["--identity"], said["service"]) == ([key], "web")

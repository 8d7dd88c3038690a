"""Says what takes the place of the commands and options of Compose that Overweave lacks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

ON_A_HOST = "on the service's host, which `overweave ps` shows"
COMMANDS = {
    **dict.fromkeys(("compose", "docker"), "leave that word out, as in `overweave up`"),
    **{
        name: f"run `docker compose -p PROJECT {name} SERVICE` {ON_A_HOST}"
        for name in ("attach", "commit", "events", "export", "pause", "unpause", "stats", "top", "wait")
    },
    **{
        name: f"`docker compose {name}` on this machine does that, and needs no host"
        for name in ("bridge", "publish")
    },
    **dict.fromkeys(
        ("config", "convert"),
        "`overweave up --dry-run` checks the files and shows the plan; `docker compose config` prints them",
    ),
    "build": "`overweave up` builds what has changed, and starts it",
    "create": "`overweave up` creates the containers, and starts them",
    "images": "`overweave ps` shows each container's image",
    "kill": "`overweave stop SERVICE` stops it, and kills it after its `stop_grace_period`",
    "ls": "`overweave ps`, in a folder without a project, lists all projects with their containers",
    "port": "`overweave ps` shows the published ports, and `overweave forward CONTAINER:PORT` reaches any",
    "pull": "`overweave up --pull` pulls the images, and updates the services whose image has changed",
    "push": "`overweave up` copies what it builds from host to host; `docker compose push` fills a registry",
    "rm": "`overweave down` removes a project's containers, and `overweave up --force-recreate SERVICE` "
    "replaces those of a service",
    "scale": "`overweave up --place SERVICE=HOST1,HOST2` runs a service on more hosts, and `scale:` in the "
    "Compose file sets the number on each",
    "version": "`overweave --version` prints it",
    "volumes": "`overweave data` lists the volumes, with their hosts and sizes",
}
"""The advice for each command."""

GRACE_PERIOD = "`stop_grace_period` in the Compose file says how long a container has to stop"
DETACHED = "it ends when the services are healthy; `overweave logs -f` follows them"
IN_THE_FILE = "the container has its service's settings: give the Compose file a service with a profile"
OPTIONS = {
    "": {
        "--ansi": "--no-color prints without colour",
        "--progress": "--quiet shows no progress, and --verbose more",
        "--dry-run": "this task has no dry run",
        "--project-directory": "-f takes the project's folder, too",
        "--context": "-H names the hosts, which are reached through ssh",
        **dict.fromkeys(("--all-resources", "--compatibility", "--parallel"), "leave it out"),
    },
    "up": {
        **dict.fromkeys(
            ("--abort-on-container-exit", "--abort-on-container-failure", "--exit-code-from"),
            "`overweave run SERVICE` runs one container, and ends with its exit code",
        ),
        **dict.fromkeys(("--attach", "--attach-dependencies", "--no-attach", "--menu"), DETACHED),
        "--always-recreate-deps": "name them, as in `overweave up --force-recreate web db`",
        "--no-recreate": "`overweave start` starts the containers as they are",
        "--no-start": "--dry-run shows what would start, and `overweave run` needs no `up` before it",
        "--renew-anon-volumes": "`overweave down --volumes` removes all volumes of the project",
        "--scale": COMMANDS["scale"],
        "--watch": "run `overweave up` after each change: it sends only what differs",
    },
    "down": {"--rmi": "`docker image prune` on a host removes its unused images", "--timeout": GRACE_PERIOD},
    "stop": {"--timeout": GRACE_PERIOD},
    "restart": {"--no-deps": "`overweave stop SERVICE` and `overweave start SERVICE` touch no other service"},
    "ps": dict.fromkeys(
        ("--filter", "--format", "--services", "--status"), "`overweave ps --json` lists all, for programs"
    ),
    "logs": {
        **dict.fromkeys(("--index", "--no-log-prefix"), "each line begins with its host and its container"),
        "--until": "--since and --tail limit the lines, and -t shows their times",
    },
    "exec": {
        "--detach": "the command runs for as long as this one does",
        "--privileged": f"run `docker exec --privileged` {ON_A_HOST}",
    },
    "run": {
        **dict.fromkeys(("--cap-add", "--cap-drop", "--label", "--name", "--use-aliases"), IN_THE_FILE),
        **dict.fromkeys(
            ("--publish", "--service-ports", "-P"), "`overweave forward CONTAINER:PORT` reaches its ports"
        ),
        "--remove-orphans": "`overweave up --remove-orphans` removes them",
        "--detach": "the container runs for as long as this command does",
        "--env-from-file": "-e NAME passes on a variable of your shell",
        "--volume": IN_THE_FILE,
    },
}
"""The advice for each option, by task; "" has those of all tasks."""

SSH_TIMEOUT = f"the time limit of ssh; {GRACE_PERIOD}"
OTHER_MEANINGS = {
    **{(task, "-t"): SSH_TIMEOUT for task in ("up", "down", "stop", "restart")},
    **{(task, "-d"): f"--debug; {OPTIONS[task]['--detach']}" for task in ("exec", "run")},
    ("down", "-v"): "--verbose; --volumes removes the volumes",
    ("ps", "-q"): "--quiet; `overweave ps --json` lists the containers for programs",
    ("run", "-l"): f"--list; {IN_THE_FILE}",
    ("run", "-v"): "--verbose, and mounts nothing; `overweave cp` copies files",
    ("up", "-V"): "--version, and renews no volume",
    ("up", "-w"): f"--warn-only; {OPTIONS['up']['--watch']}",
}
"""What the short flags of Compose mean here, and what replaces them."""


def find_option_advice(task: str, word: str) -> str:
    """Return what replaces an option of Compose, or "" if it is none."""
    return (OPTIONS[""] | OPTIONS.get(task, {})).get(word.partition("=")[0], "")


def explain_other_meanings(task: str, words: Sequence[str]) -> Iterator[str]:
    """Yield a line for each flag among a task's words that means something else in Compose."""
    for word in dict.fromkeys(words):
        if meaning := OTHER_MEANINGS.get((task, word)):
            yield f"note: here, {word} means {meaning}"

"""Says what takes the place of the commands and options of Compose that Overweave lacks."""

from __future__ import annotations

from overweave.core.errors import UsageError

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
    "kill": "`overweave stop -t 0 SERVICE` kills it",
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
    "down": {"--rmi": "`docker image prune` on a host removes its unused images"},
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
    "cp": {"--all": f"run `docker cp` for a container of `run`, {ON_A_HOST}"},
    "watch": dict.fromkeys(
        ("--no-up", "--prune"), "this task watches the network; run `overweave up` after each change of files"
    ),
}
"""The advice for each option, by task; "" has those of all tasks."""

OTHER_MEANINGS = {
    **{(task, "-d"): OPTIONS[task]["--detach"] for task in ("exec", "run")},
    ("down", "-v"): "type --volumes to remove the volumes with their data, or --verbose to see more",
    **dict.fromkeys(
        (("ps", "-q"), ("ps", "--quiet")),
        "`overweave ps --json` lists the containers for programs; -q before the task hides the progress",
    ),
    ("run", "-l"): IN_THE_FILE,
    ("run", "-v"): f"{IN_THE_FILE}; `overweave cp` copies files, and --verbose shows more",
    ("up", "-V"): OPTIONS["up"]["--renew-anon-volumes"],
    ("up", "-w"): OPTIONS["up"]["--watch"],
}
"""The advice for the flags of Compose that the parser would take for Invoke's or ours."""


def find_option_advice(task: str, word: str) -> str:
    """Return what replaces an option of Compose, or "" if it is none."""
    return (OPTIONS[""] | OPTIONS.get(task, {})).get(word.partition("=")[0], "")


def refuse_other_meaning(task: str, flag: str) -> None:
    """Raise `UsageError` if a flag after a task would not mean what it means in Compose."""
    if advice := OTHER_MEANINGS.get((task, flag)):
        raise UsageError(f"after {task}, {flag} would not mean what it means in Compose", hint=advice)
    # The parser would say so, too, but the option's value may be taken for a service before that.
    if advice := OPTIONS.get(task, {}).get(flag):
        raise UsageError(f"{task} has no option '{flag}'", hint=advice)

"""A project on this host: its record, its list of shipped files, and the programs that work on it."""

from __future__ import annotations

import contextlib
import fcntl
import functools
import grp
import io
import json
import os
import signal
import subprocess
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import RESOLVE_WORDS
from overweave.agent.model.file_stamps import DigestCache
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import ROOT, STATE_FOLDER, RecordFields
from overweave.agent.model.record_format import (
    advise_on_damage,
    describe_damage,
    locate_record,
    make_empty_record,
)
from overweave.agent.model.shipping import (
    Manifest,
    decode_manifest,
    encode_manifest,
)
from overweave.agent.model.volumes import read_volume_definition
from overweave.agent.runtime.engine import SOCKET, EngineClient
from overweave.agent.runtime.serving import read_passes

from .compose_command import THROUGH_DOCKER, choose_compose_command
from .exposed_files import ChangedFile, cover_files, read_shipped_file
from .frames import BUSY, CHUNK_BYTES, DATA, END, Failure, read_chunks, send_frame
from .reserve import FULL, DiskFull, make_room
from .state import get_label, list_entries, read_record

if TYPE_CHECKING:
    from collections.abc import Container, Iterator, Mapping, Sequence

ENGINE_SECONDS = 120
OUTPUT_LINES = 15
CONTENTS_FOLDER = "files"
TAIL_BYTES = 1 << 16
ENVIRONMENT = {
    # A relative entry could lead into a container's data. Credential helpers are often in the last, and sudo
    # on RHEL leaves it out.
    "PATH": ":".join((*filter(os.path.isabs, os.get_exec_path()), "/usr/local/bin")),
    "HOME": os.path.expanduser("~root"),
    "DOCKER_HOST": f"unix://{SOCKET}",
    "COMPOSE_IGNORE_ORPHANS": "1",
    "COMPOSE_REMOVE_ORPHANS": "0",
    # With them, each build gives another image.
    "BUILDX_NO_DEFAULT_ATTESTATIONS": "1",
}
"""Little else, because the environment outranks a project's .env."""


class ProjectEngine(EngineClient):
    """Lists a container as healthy once it has passed a check of ours, so that all requests agree on that."""

    def get(self, path: str) -> Any:
        answer = super().get(path)
        if path.startswith("/containers/json") and (passes := read_passes()):
            for entry in (e for e in answer if e["Id"] in passes and e["Status"].endswith("starting)")):
                container = super().get(f"/containers/{entry['Id']}/json")
                if container and container["State"]["Pid"] == passes[entry["Id"]]:
                    entry["Status"] = entry["Status"].replace("health: starting", "healthy")
        return answer


class RememberingEngine(ProjectEngine):
    """Asks each question once. It is for the requests that change nothing."""

    def __init__(self) -> None:
        super().__init__(ENGINE_SECONDS)
        self._answers: dict[str, Any] = {}

    def get(self, path: str) -> Any:
        if path not in self._answers:
            self._answers[path] = super().get(path)
        return self._answers[path]


class HostProject:
    """A project's record and files on this host, for one request. The ``unbound_volumes`` are bound to a
    folder, and plain in the user's files, if the request knows those."""

    unbound_volumes: Sequence[str] = ()
    stop_seconds: int | None = None
    """How long each container has before it is killed, in place of its own time; negative for no limit."""
    least_stop_seconds = 0
    """How long a container that can use the time has at least, unless there are `stop_seconds`."""

    def __init__(self, name: str, engine: EngineClient | None = None) -> None:
        self.name = name
        self.engine = engine or ProjectEngine(ENGINE_SECONDS)
        self.releases_folder = f"{STATE_FOLDER}/{name}.releases"
        self.contents_folder = f"{self.releases_folder}/{CONTENTS_FOLDER}"
        try:
            self.record = read_record(name) or make_empty_record()
        except ValueError as e:
            raise Failure(describe_damage(name, str(e)), "", advise_on_damage(name, str(e))) from e

    @functools.cached_property
    def manifest(self) -> Manifest:
        with contextlib.suppress(FileNotFoundError), open(f"{STATE_FOLDER}/{self.name}.files", "rb") as file:
            return decode_manifest(json.load(file))
        return {}

    @functools.cached_property
    def digests(self) -> DigestCache:
        """Those of the shipped files."""
        return DigestCache(f"{STATE_FOLDER}/{self.name}.digests" if self.manifest else "")

    def set_fields(self, fields: RecordFields) -> None:
        """Change the record without saving it."""
        self.record.update(fields)  # type: ignore[typeddict-item]  # mypy fears keys that the type lacks.

    def save_record(self) -> None:
        write_durably(locate_record(self.name), self.record)

    def save_record_if_possible(self) -> None:
        """Save the record at a moment when a service is down. A full disk must not keep it so."""
        with contextlib.suppress(DiskFull):
            self.save_record()

    def save_manifest(self) -> None:
        write_durably(f"{STATE_FOLDER}/{self.name}.files", encode_manifest(self.manifest))

    def forget_files(self, top: str) -> None:
        """Take the files at and below a path out of the manifest."""
        self.manifest = {path: entry for path, entry in self.manifest.items() if not is_within(path, top)}
        self.save_manifest()

    def note_own_image(self, image_id: str, name: str) -> None:
        self.record["own_images"][image_id] = sorted({*self.record["own_images"].get(image_id, ()), name})

    @property
    def compose_folder(self) -> str:
        """Where Compose is to run. Without files, it goes by the containers' labels."""
        variables = f"{self.record['folder']}/.env"
        is_exposed = variables in self.record["exposed"] and variables in self.manifest
        return self.record["folder"] if self.manifest and (is_exposed or os.path.isfile(variables)) else "/"

    def render_files(self) -> str:
        """Return this host's part of the project as Compose resolves it, in JSON."""
        if self.compose_folder != "/":
            with contextlib.suppress(ChangedFile):
                return self.run_compose("Compose refuses the files that the host has", *RESOLVE_WORDS)
        return "{}"

    def read_exposed_files(self) -> dict[str, bytes]:
        """Return those of Compose's files to which a container can write, as they were shipped. One that
        was not is empty."""
        return {
            path: read_shipped_file(path, self.manifest[path].signature, self.contents_folder)
            if path in self.manifest
            else b""
            for path in self.record["exposed"]
            if is_within(path, f"{ROOT}/{self.name}")
        }

    @contextlib.contextmanager
    def prepare_compose(self, command: Sequence[str] = THROUGH_DOCKER) -> Iterator[tuple[str, ...]]:
        """Yield the words that run Compose, such that it reads nothing that a container has changed."""
        with cover_files(f"{ROOT}/{self.name}", self.read_exposed_files()) as words:
            yield (*words, *command)

    def run_compose(self, what: str, *words: str, variables: Mapping[str, str] | None = None) -> str:
        """Run Compose in the project's folder, as `run_program` does."""
        with self.prepare_compose(choose_compose_command(ENVIRONMENT)) as compose:
            try:
                return run_program(what, *compose, *words, folder=self.record["folder"], variables=variables)
            finally:
                vars(self).pop("bound_volumes", None)  # It may have created one.

    @functools.cached_property
    def bound_volumes(self) -> dict[str, str]:
        """The folder of each volume that is bound to one by its options."""
        volumes = self.engine.get("/volumes")["Volumes"] or ()
        folders = {volume["Name"]: read_volume_definition(volume).folder for volume in volumes}
        return {name: os.path.realpath(folder) for name, folder in folders.items() if folder}

    def list_entries(self, services: Container[str]) -> list[Any]:
        return [e for e in list_entries(self.engine, self.name) if get_label(e, "service") in services]


def get_login_home() -> str:
    return os.path.expanduser(f"~{os.environ.get('SUDO_USER', 'root')}")


def get_docker_group() -> int:
    """Return the group whose members may use the engine, and so can read every secret anyway."""
    try:
        return grp.getgrnam("docker").gr_gid
    except KeyError:
        return 0


def create_root() -> None:
    """Create the folder of all projects. Its mode protects the files that containers' users must read."""
    os.makedirs(ROOT, 0o750, exist_ok=True)
    if not os.path.isdir(STATE_FOLDER):
        if set(os.listdir(ROOT)) - {"lost+found"}:
            raise Failure(f"{ROOT} has files that are not Overweave's, and is needed for projects")
        os.chown(ROOT, 0, get_docker_group())
        os.chmod(ROOT, 0o750)  # noqa: S103
        os.mkdir(STATE_FOLDER, 0o700)


@contextlib.contextmanager
def lock_records() -> Iterator[None]:
    """Lock the records, if the host has any. A run that lost its connection may still be at work."""
    with contextlib.ExitStack() as stack:
        if os.path.isdir(STATE_FOLDER):
            stack.callback(os.close, descriptor := os.open(STATE_FOLDER, os.O_RDONLY))
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                send_frame(BUSY, "waiting until an earlier run has ended its step")
                fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


def write_durably(path: str, value: object) -> None:
    """Replace a file by a value in JSON, if need be with room from the reserve. Raises `DiskFull`."""
    text = json.dumps(value)
    make_room(len(text))
    try:
        with open(f"{path}.new", "w", encoding="ascii") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
    except OSError as e:
        with contextlib.suppress(OSError):
            os.unlink(f"{path}.new")
        if e.errno in FULL:
            raise DiskFull(path) from e
        raise
    os.replace(f"{path}.new", path)
    os.fsync(folder := os.open(STATE_FOLDER, os.O_RDONLY))
    os.close(folder)


@contextlib.contextmanager
def start_program(
    what: str, *words: str, folder: str = "/", variables: Mapping[str, str] | None = None, **streams: Any
) -> Iterator[Any]:
    """Yield a running program, and wait for it. If it fails, raise `Failure` with ``what`` and its output."""
    with open(os.memfd_create("output"), "w+b") as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output, **streams}
        with subprocess.Popen(
            words,
            cwd=folder,
            env={**(variables or {}), **ENVIRONMENT, "PWD": folder},
            bufsize=0,
            start_new_session=True,
            **streams,
        ) as process:
            try:
                yield process
            except BaseException:
                stop_program(process)
                raise
        if process.returncode and what:
            output.seek(max(0, output.seek(0, os.SEEK_END) - CHUNK_BYTES))
            raise Failure(
                what, "\n".join(output.read().decode(errors="replace").splitlines()[-OUTPUT_LINES:])
            )


def stop_program(process: Any) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGTERM)


def run_program(what: str, *words: str, **options: Any) -> str:
    """Run a program to its end, even if the tool goes away, and return its output."""
    with start_program(what, *words, stdout=subprocess.PIPE, **options) as process:
        return str(process.stdout.read().decode(errors="replace"))


def run_for_tail(*words: str) -> tuple[int, str]:
    """Run a program whose output a container controls. Return its exit code, and the last `TAIL_BYTES` of its
    output and errors."""
    tail = b""
    with start_program("", *words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        while chunk := process.stdout.read(TAIL_BYTES):
            tail = (tail + chunk)[-TAIL_BYTES:]
    return process.returncode, tail.decode(errors="replace")


def run_with_progress(what: str, *words: str, folder: str = "/") -> None:
    """Run a slow program that may be cut off, and report its latest line every few seconds."""
    lines: list[str] = []
    shown = time.monotonic()
    with start_program(
        "", *words, folder=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        for line in filter(bytes.strip, io.BufferedReader(process.stdout)):
            lines = [*lines, line.decode(errors="replace").rstrip()][-OUTPUT_LINES:]
            if time.monotonic() > shown + 3:
                shown = time.monotonic()
                send_frame(BUSY, lines[-1])
    if process.returncode:
        raise Failure(what, "\n".join(lines))


def send_output(what: str, *words: str) -> None:
    """Run a program, and stream its output to the tool."""
    with start_program(what, *words, stdout=subprocess.PIPE) as process:
        output = io.BufferedReader(process.stdout)
        while chunk := output.read(CHUNK_BYTES):
            send_frame(DATA, chunk)
    send_frame(END)


def receive_input(what: str, *words: str) -> str:
    """Run a program with the tool's stream as its input, and return its output."""
    chunks = read_chunks()
    with open(os.memfd_create("answer"), "w+b") as answer:
        with start_program(
            what, *words, stdin=subprocess.PIPE, stdout=answer
        ) as process, contextlib.suppress(BrokenPipeError), io.BufferedWriter(process.stdin) as stream:
            stream.writelines(chunks)
        for _ in chunks:
            pass  # A program need not read the padding of an archive.
        answer.seek(0)
        return answer.read().decode(errors="replace")

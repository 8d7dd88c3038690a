"""Hosts that are mount namespaces with temporary folders, and that run the real program for projects."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import socketserver
import subprocess
import sys
import threading
import traceback
from functools import cache
from pathlib import Path

from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.project_fleet.containers import Script
from tests.kernel.project_fleet.engine import Engine

from overweave import agent
from overweave.agent.runtime.cache import CACHE_FOLDER, write_cached
from overweave.core.command import Command, CommandResult
from overweave.core.errors import CommandFailed
from overweave.remote.agent import LOADER

FOLDERS = ("/srv", "/mnt")
KEEPER = """\
for folder in /srv /mnt /run /var/lib; do mount -t tmpfs none "$folder"; done
mkdir -p /run/etc/systemd/system/multi-user.target.wants /run/etc.work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc.work none /etc
: > /etc/fstab
echo
exec cat
"""
"""The undo records of a move are in /var/lib and /etc."""
WIPE = """\
cut -d " " -f 2 /proc/self/mounts > /run/points
find /srv /mnt /run/disks -mindepth 1 -maxdepth 3 -depth -type d 2> /dev/null | grep -Fxf /run/points |
    xargs -r umount
find /srv /mnt /var/lib -mindepth 1 -delete
: > /etc/fstab
"""
DOCKER = """\
#!/bin/bash
exec 3<>/dev/tcp/127.0.0.1/PORT
[ "$1" != load ] || read -r archive
echo "$$ $archive $PWD" >&3
read -r -d '' script <&3
exec 3>&-
eval "${script:-exit 125}"
"""
"""The engine finds the words and the environment in /proc, and answers with a script."""
SKIP_SLEEPS = """\
import time
def skip(seconds):
    skip.total += seconds
skip.total, time.sleep, time.monotonic = 0, skip, lambda real=time.monotonic: real() + skip.total
"""
"""The hosts' program sleeps only to wait for containers, and these never change by themselves."""


@cache
def _compile_agent():
    """Return the cache's entry for each module that a host may run."""
    entries, root = [], Path(agent.__file__).parent
    for file in root.rglob("*.py"):
        path, text = str(file.relative_to(root.parent)), file.read_text()
        entries.append((path.replace("/", "."), text, compile(text, path, "exec", dont_inherit=True)))
    return entries


class ApiHandler(socketserver.StreamRequestHandler):
    def handle(self):
        while line := self.rfile.readline():
            method, path, _ = line.decode().split()
            lines = iter(lambda: self.rfile.readline().decode().strip().lower(), "")
            headers = dict(header.split(": ", 1) for header in lines)
            status, answer = self._answer(method, path, b"".join(self._read_body(headers)))
            body = json.dumps(answer)
            with contextlib.suppress(ConnectionError):
                self.wfile.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    def _read_body(self, headers):
        yield self.rfile.read(int(headers.get("content-length", 0)))
        size = "transfer-encoding" in headers
        while size:
            size = int(self.rfile.readline(), 16)
            yield self.rfile.read(size + 2)[:-2]

    def _answer(self, method, path, body):
        host = self.server.host
        try:
            if method == "PUT":
                return 200, host.engine.put(path, body)
            answer = host.engine.answer(path) if method == "GET" else host.engine.post(path, json.loads(body))
        except DockerError as e:
            return 400, {"message": str(e)}
        except Exception as e:
            host.faults.append(fault := f"the fake {method} {path}: {e!r}")
            traceback.print_exc()
            return 500, {"message": fault}
        return 404 if answer is None and method == "GET" else 200, answer


class CommandHandler(socketserver.StreamRequestHandler):
    def handle(self):
        if not (line := self.rfile.readline().decode()[:-1]):
            return  # The caller was killed.
        pid, archive, folder = line.split(" ", 2)
        try:
            words, variables = (_read_list(f"/proc/{pid}/{name}") for name in ("cmdline", "environ"))
        except (FileNotFoundError, ProcessLookupError):
            return
        if not (words := [*words[2:], *filter(None, [archive])]):
            return
        environment = dict(variable.split("=", 1) for variable in variables)
        try:
            answer = self.server.host.engine.run(folder, *words, environment=environment)
            script = answer if isinstance(answer, Script) else f"printf %s {shlex.quote(answer)}"
        except DockerError as e:
            script = f"echo {shlex.quote(str(e))} >&2; exit 1"
        except Exception as e:
            # The product ignores the failure of some commands.
            self.server.host.faults.append(fault := f"the fake `docker {shlex.join(words)}`: {e!r}")
            traceback.print_exc()
            script = f"echo {shlex.quote(fault)} >&2; exit 125"
        with contextlib.suppress(ConnectionError):
            self.wfile.write(script.encode())


def _read_list(path):
    return Path(path).read_bytes().decode().split("\0")[:-1]


class Program:
    """The stream to a program on a host. The host's ``on_send`` may change what is sent, or raise."""

    def __init__(self, host, process):
        self.host, self.process = host, process

    def sendall(self, data):
        try:
            data = self.host.on_send(data)
        except Exception:
            if self.host.kills_programs:
                self.process.kill()
            self.close()
            raise
        with _fail_like_a_channel():
            self.process.stdin.write(data)
            self.process.stdin.flush()

    def recv(self, size):
        with _fail_like_a_channel():
            return os.read(self.process.stdout.fileno(), size)

    def close(self):
        """End the connection, and wait until the program has ended its step."""
        self.process.stdout.close()
        try:
            self.process.stdin.close()
        finally:
            self.process.wait()


@contextlib.contextmanager
def _fail_like_a_channel():
    """Another thread may have closed the stream."""
    try:
        yield
    except ValueError as e:
        raise OSError(e) from e


class Disk:
    """A small file system of a host, which keeps its files while it is not mounted at its ``path``."""

    def __init__(self, host, path, megabytes):
        self.host, self.path, self.is_mounted = host, path, False
        self.store = f"/run/disks/{len(host.disks)}"
        """A path at which its files can always be read."""
        host.do(f"mkdir -p {self.store}; mount -t tmpfs -o size={megabytes}m,mode=755 none {self.store}")
        host.do(f"mkdir -m 700 {self.store}/lost+found")

    def mount(self):
        self.host.do(f"mkdir -p {self.path}; mount --bind {self.store} {self.path}")
        self.is_mounted = True

    def unmount(self):
        self.host.do(f"umount {self.path}")
        self.is_mounted = False


class Host:
    """``faults`` has the commands that its engine does not implement. They fail the test at `close`.
    ``on_ask`` is called before it answers questions, and may raise."""

    def __init__(self, name):
        self.faults, self.disks, self.on_ask = [], [], lambda: None
        self.name, self.on_send, self.kills_programs = name, lambda data: data, False
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._keeper = subprocess.Popen(
            ("unshare", "--mount", "sh", "-ec", KEEPER), env={"PATH": os.defpath}, **pipes
        )
        assert self._keeper.stdout.readline()
        self.root, self._programs, self._answers = Path(f"/proc/{self._keeper.pid}/root"), [], {}
        self.engine = Engine(name, self.root)
        api = socketserver.ThreadingUnixStreamServer(f"{self.root}/run/docker.sock", ApiHandler)
        commands = socketserver.TCPServer(("127.0.0.1", 0), CommandHandler)
        self._servers = api, commands
        for server in self._servers:
            server.host, server.daemon_threads = self, True
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        (programs := self.root / "run/bin").mkdir()
        for program in ("docker", "dockerd"):
            (programs / program).write_text(DOCKER.replace("PORT", str(commands.server_address[1])))
            (programs / program).chmod(0o755)
        (programs / "python3.8").symlink_to(os.path.realpath(sys.executable))
        for program in ("systemctl", "journalctl", "logger"):
            (programs / program).symlink_to("/bin/true")
        self._fill_cache()

    def _fill_cache(self):
        """Give the host the compiled modules of a deployed one: compiling them is most of a program's start.
        The cache is read-only, so that no test leaves notes for the next."""
        self.do(f"mkdir -p {CACHE_FOLDER}; mount -t tmpfs none {CACHE_FOLDER}")
        for entry in _compile_agent():
            write_cached(*entry, f"{self.root}{CACHE_FOLDER}")
        self.do(f"mount -o remount,ro {CACHE_FOLDER}")

    def _open(self, words, **streams):
        command = ("nsenter", f"--mount=/proc/{self._keeper.pid}/ns/mnt", *words)
        return subprocess.Popen(
            command, env={"PATH": "/run/bin:/usr/bin:/bin"}, stdout=subprocess.PIPE, **streams
        )

    def do(self, script):
        """Run a test's script, or a change of the tool."""
        if isinstance(script, Command):
            if not (result := self.run(script.words, stdin=script.stdin_bytes())).ok:
                raise CommandFailed(str(script), result.status, result.output, host=self.name)
            return result
        with self._open(("sh", "-ec", script)) as process:
            assert process.wait() == 0, script
        return None

    def add_disk(self, path, megabytes=16):
        """Mount a new disk, and return it."""
        self.disks.append(disk := Disk(self, path, megabytes))
        disk.mount()
        return disk

    def remove_rsync(self):
        (self.root / "run/bin/rsync").symlink_to("/bin/false")

    def run(self, words, *, stdin=b""):
        """Run a program, as `LabHost.run` does."""
        with self._open(words, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            output, errors = map(bytes.decode, process.communicate(stdin))
        return CommandResult(Command(words, stdin), process.returncode, output, errors)

    def ask(self, *queries):
        """Answer questions whose answers don't change, such as that for Compose's version."""
        self.on_ask()
        for query in (query for query in queries if query.words not in self._answers):
            with self._open(query.words) as process:
                output = process.stdout.read().decode()
            self._answers[query.words] = CommandResult(query, process.returncode, output, "")
        return [self._answers[query.words] for query in queries]

    def start(self, query):
        words = [SKIP_SLEEPS + word if word == LOADER else word for word in query.words]
        self._programs.append(program := Program(self, self._open(words, stdin=subprocess.PIPE)))
        program.process.stdin.write(query.stdin)
        return program

    def wipe(self):
        """Reinstall the host."""
        self.engine.stop_all()
        self.do(WIPE)
        self.disks.clear()
        self.on_ask = lambda: None
        (self.root / "run/bin/rsync").unlink(missing_ok=True)
        on_start, self.engine = self.engine.on_start, Engine(self.name, self.root)
        self.engine.on_start = on_start

    def read_files(self, *tops):
        """Return the text of each file below these paths, or else of all that users care about, by path."""
        texts = {}
        for top in tops or FOLDERS:
            for folder, _, names in os.walk(f"{self.root}{top}"):
                for name in (
                    n for n in names if "/.state" not in folder and not os.path.islink(f"{folder}/{n}")
                ):
                    texts[f"{folder}/{name}".removeprefix(str(self.root))] = Path(folder, name).read_text()
        return texts

    def kill_programs(self):
        """End the programs at once, wherever they are in their work."""
        for program in self._programs:
            program.process.kill()
            program.process.wait()

    def close(self):
        self.kill_programs()
        self.engine.stop_all()
        for server in self._servers:
            server.shutdown()
            server.server_close()
        self._keeper.communicate()
        assert not self.faults, self.faults

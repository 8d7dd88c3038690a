"""Commands of this environment without the start of an interpreter, which costs more than most of them do.

A server has imported all that a command needs, and forks for each: a process of its own, with arguments,
folder, environment and streams of its own, that runs the console script as the interpreter would.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import os
import pkgutil
import runpy
import signal
import socket
import subprocess
import sys
import threading
from functools import cache
from pathlib import Path

import overweave
from overweave.checks.preflight.advisories import load_advisories
from overweave.core.render import _get_jinja_environment
from overweave.remote.agent import bundle_program

MAX_REQUEST_BYTES = 1 << 16
"""Bytes of the longest request: arguments, folder and environment."""


def select_variables():
    """Return the variables that a command inherits. With PYTHONPATH, it runs the source that the test has
    imported, such as a mutated copy."""
    names = ("PATH", "LANG", "TERM", "PYTHONPATH", "OVERWEAVE_PROGRESS")
    return {key: os.environ[key] for key in names if key in os.environ}


class Preloaded(subprocess.Popen):
    """A `subprocess.Popen` whose process is forked by the preloading server.

    It needs arguments, ``cwd``, ``env`` and all three streams, and supports no other options. The process is
    not our child, so its parent reports the exit status.
    """

    def _execute_child(self, args, executable, preexec_fn, close_fds, pass_fds, cwd, env, *more):
        _, _, _, p2cread, p2cwrite, c2pread, c2pwrite, errread, errwrite, *_ = more
        self._ended, status_socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        request = json.dumps({"words": args, "cwd": str(cwd), "environment": dict(env)}).encode()
        with status_socket:
            socket.send_fds(
                _ensure_fork_server(), [request], [p2cread, c2pwrite, errwrite, status_socket.fileno()]
            )
        self.pid = int(self._ended.recv(MAX_REQUEST_BYTES))
        self._child_created = True
        self._close_pipe_fds(p2cread, p2cwrite, c2pread, c2pwrite, errread, errwrite)

    def _try_wait(self, wait_flags):
        self._ended.setblocking(not wait_flags & os.WNOHANG)
        try:
            status = int(self._ended.recv(MAX_REQUEST_BYTES))
        except BlockingIOError:
            return 0, 0
        self._ended.close()
        return self.pid, status

    def _internal_poll(self, _deadstate=None, **_):
        if self.returncode is None and self._child_created:
            pid, status = self._try_wait(os.WNOHANG)
            if pid:
                self._handle_exitstatus(status)
        return self.returncode


@cache
def _ensure_fork_server():
    """Start the server once, and return its request socket. The server ends with this process."""
    client_end, server_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with server_end:
        server = subprocess.Popen(
            (sys.executable, __file__, str(server_end.fileno())),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=(server_end.fileno(),),
            env=select_variables(),
        )

    def end():
        client_end.close()
        server.wait()

    atexit.register(end)
    return client_end


def serve_fork_requests(requests):
    """Fork for each request. Returns what the forked process has to run, and never in the server itself."""
    # Ctrl-C is for the commands.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    gc.freeze()
    while True:
        request, fds, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, 4)
        if not request:
            sys.exit()
        if not os.fork():
            requests.close()
            *streams, status_socket = fds
            with socket.socket(fileno=status_socket) as status_socket:
                return _fork_command(json.loads(request), streams, status_socket)
        for fd in fds:
            os.close(fd)


def _fork_command(request, streams, status_socket):
    """Fork the command and return its arguments in the child. The parent reports the PID and exit status."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid = os.fork()
    if pid:
        for fd in streams:
            os.close(fd)
        os.closerange(0, 3)
        status_socket.send(str(pid).encode())
        status_socket.send(str(os.waitpid(pid, 0)[1]).encode())
        os._exit(0)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number, fd in enumerate(streams):
        os.dup2(fd, number)
        os.close(fd)
    os.chdir(request["cwd"])
    os.environ.clear()
    os.environ.update(request["environment"])
    return request["words"]


def _exit_fast(status):
    """Exit as the interpreter does, but without tearing down modules, which would copy the server's
    memory."""
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)


def _import_all_modules():
    """Import the modules and build their dataclasses. A command does both only when it comes to need them."""
    for found in pkgutil.walk_packages(overweave.__path__, "overweave."):
        # That one changes Fabric's program, which only a fabfile may do.
        if found.name != "overweave.cli.fabfile":
            for value in list(vars(importlib.import_module(found.name)).values()):
                if isinstance(value, type):
                    getattr(value, "__dataclass_fields__", None)


def _fill_caches():
    """Compile the templates and bundle the hosts' programs, which depend on nothing but the source."""
    package = Path(overweave.__file__).parent
    for template in package.rglob("*.j2"):
        _get_jinja_environment().get_template(str(template.relative_to(package)))
    for program in ("routed", "monitor", "check", "proof", "pairs", "path_mtu", "boot_gossip"):
        bundle_program(program)
        bundle_program(program, cached=True)
    load_advisories()


if __name__ == "__main__":
    _import_all_modules()
    _fill_caches()
    sys.argv = serve_fork_requests(socket.socket(fileno=int(sys.argv[1])))
    sys.path[0] = os.path.dirname(sys.argv[0])
    try:
        runpy.run_path(sys.argv[0], run_name="__main__")
        _exit_fast(0)
    except SystemExit as e:
        if not isinstance(e.code, int):
            raise
        _exit_fast(e.code)

"""When a real tree of processes counts as a proxy that has reloaded."""

import os
import signal
import subprocess
import sys

import pytest

from overweave.remote.steps.proxy_reload import make_reload_command

pytestmark = pytest.mark.kernel
MASTER = """\
import os, signal, socket, sys, time

def fork(work):
    if not (pid := os.fork()):
        work()
        os._exit(1)
    return pid

def serve():
    signal.signal(signal.SIGUSR1, lambda *_: listener.close() if "busy" in sys.argv else os._exit(0))
    while True:
        signal.pause()

def reload(*_):
    global worker
    if "fails" in sys.argv:
        fork(lambda: (listener.close(), time.sleep(float(sys.argv[-1]))))
    elif "deaf" not in sys.argv:
        old, worker = worker, fork(serve)
        os.kill(old, signal.SIGUSR1)

with open("/proc/self/comm", "w") as name:
    name.write("haproxy")
listener = socket.create_server(("", 80))
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
signal.signal(signal.SIGUSR2, reload)
worker = fork(serve)
print(flush=True)
while True:
    signal.pause()
"""
"""Like HAProxy since 3.1, it forks before it reads its settings, and only then retires the old worker."""


@pytest.mark.parametrize(
    ("habit", "has_reloaded"),
    [("idle", True), ("busy", True), ("deaf", False), ("fails 0.7", False), ("fails 60", False)],
)
def test_proxy_has_reloaded_once_only_new_workers_take_connections(stack, habit, has_reloaded):
    words = ("unshare", "--net", sys.executable, "-c", MASTER, *habit.split())
    master = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, start_new_session=True))
    stack.callback(os.killpg, master.pid, signal.SIGKILL)
    master.stdout.readline()
    command = make_reload_command("haproxy", master.pid)
    said = subprocess.run(command.words, input=command.stdin, capture_output=True, check=True).stdout
    assert said == b"reloaded\n" * has_reloaded

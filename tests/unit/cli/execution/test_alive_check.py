"""The check that a host which the user calls dead does not answer over ssh."""

import signal
import socket
import subprocess
import sys


def test_ctrl_c_during_alive_check_stops_the_teardown(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent_host:
        silent_host.settimeout(60)
        port = silent_host.getsockname()[1]
        hosts = f"127.0.0.1:{port},localhost:{port}"
        words = ("destroy-overlay", "-H", hosts, "--dead", "127.0.0.1", "--yes")
        with subprocess.Popen(
            [sys.executable, "-m", "overweave", *words],
            cwd=tmp_path,
            env={"HOME": str(tmp_path), "PATH": "/usr/bin:/bin"},
            stderr=subprocess.PIPE,
            text=True,
        ) as tool:
            try:
                with silent_host.accept()[0]:
                    tool.send_signal(signal.SIGINT)
                    output = tool.communicate(timeout=60)[1]
            finally:
                tool.kill()
    assert "checking whether it answers over ssh" in output
    assert (tool.returncode, output.count("connecting to")) == (130, 0), output

"""Interactive logins against real sshds with PAM: second factors, passwords, encrypted keys and sudo."""

from __future__ import annotations

import re
import subprocess

import pytest
from tests.lab.bed import open_bed
from tests.lab.marks import CURRENT, on_current
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.terminal import run_in_terminal

from overweave.cli.execution.status_line import ERASE_LINE
from overweave.lab.recipe import SUDO_PASSWORD
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PORT = 2223
PASSWORD_PROMPT = "Password: "
"""pam_exec has no other prompt."""
CODE, LASTING = "code-1", "lasting-secret"
START_SSHD = f"""\
mkdir /etc/asking; cd /etc/asking
printf '%s\\n' $(seq -f code-%g 20) {LASTING} > codes
cat > check <<'END'
#!/bin/sh
code=$(tr -d '\\0')
echo >> /etc/asking/tries
grep -qxe "$code" /etc/asking/codes || exit 1
[ "$code" = {LASTING} ] || sed -i "/^$code\\$/d" /etc/asking/codes
END
chmod +x check
cat > /etc/pam.d/asking <<'END'
auth requisite pam_exec.so quiet expose_authtok /etc/asking/check
auth required pam_permit.so
account required pam_permit.so
session required pam_permit.so
END
cat > config <<END
$settings
Port {PORT}
HostKey /etc/ssh/ssh_host_ed25519_key
AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/lab_authorized_keys
AuthenticationMethods publickey,keyboard-interactive
PermitRootLogin yes
UsePAM yes
PAMServiceName asking
PerSourcePenalties no
PidFile none
END
systemd-run --quiet --collect --unit asking /usr/sbin/sshd -D -f /etc/asking/config
until ss -Hltn sport = :{PORT} | grep -q .; do sleep 0.1; done
"""
STOP_SSHD = "systemctl stop asking 2> /dev/null || :; rm -rf /etc/asking /etc/pam.d/asking"


class TwoFactorSite:
    """A second sshd on two hosts, web1 and web2, which requires a key and then a one-time code."""

    def __init__(self, bed, folder):
        self.bed, self.config = bed, folder / "config"

    def serve(self, sshd="", ssh="", hosts=2):
        for host in self.bed.hosts[:hosts]:
            self.bed.undo.append(lambda name=host.name: self.bed.do(name, STOP_SSHD))
            self.bed.do(host.name, f"{STOP_SSHD}; settings='{sshd}'\n{START_SSHD}")
        aliases = "".join(f"Host web{n}\nHostName {h.address}\n" for n, h in enumerate(self.bed.hosts, 1))
        self.config.write_text(
            f"{ssh}\n{aliases}Host *\nPort {PORT}\nUser root\nIdentityFile {self.bed.lab.key}\n"
            f"UserKnownHostsFile {self.bed.lab.known_hosts}\n"
        )
        self.words = ("-S", str(self.config), "-H", ",".join(f"web{n + 1}" for n in range(hosts)))

    def typed(self, *words, answers, inventory=None):
        """Run a task in a terminal and type the answers; return the exit code, the hosts that prompted, and
        the output."""
        pairs = [(PASSWORD_PROMPT, answer) for answer in answers]
        status, shown = run_in_terminal(self.bed, *self.words, *words, answers=pairs, inventory=inventory)
        assert "code-" not in shown
        assert LASTING not in shown
        assert "Traceback" not in shown
        rows = "\n".join(line.rpartition(ERASE_LINE)[2] for line in shown.split("\n"))
        return status, re.findall(rf"^\(root@(\w+)\) {PASSWORD_PROMPT}$", rows, re.MULTILINE), shown

    def run(self, *words, **more):
        return self.bed.run(*self.words, *words, start_new_session=True, **more)


@pytest.fixture
def site(bed, tmp_path):
    yield TwoFactorSite(bed, tmp_path)
    bed.mend()


@on_current
def test_each_host_and_jump_host_authenticates_once_for_two_tasks(site):
    site.serve(ssh="Host web2\nProxyJump web1")
    status, asked, shown = site.typed("audit", "audit", answers=["wrong", CODE, CODE])
    assert (status, asked) == (0, ["web1", "web1", "web2"]), shown
    assert "(root@web1) not accepted, try again\n" in shown


@on_current
def test_login_prompt_without_terminal_suggests_and_uses_ssh_askpass(site, tmp_path):
    site.serve(hosts=1)
    ran = site.run("audit")
    assert ran.status == 3
    assert ran.said.startswith(
        'overweave: web1: the login asks "Password:", and there is no terminal\n'
        "  -> run the command in a terminal, or set SSH_ASKPASS to a program that prints the answer"
    )
    program = tmp_path / "askpass"
    program.write_text(f'#!/bin/sh\n[ "$1" = "(root@web1) {PASSWORD_PROMPT}" ] && echo {CODE}\n')
    program.chmod(0o700)
    ran = site.run("audit", environment={"SSH_ASKPASS": str(program)}).ok()
    assert not [log for log in site.bed.home.rglob("*.log") if CODE in log.read_text()]


@on_current
def test_sudo_password_is_read_from_environment_and_never_logged(bed):
    words = ("audit", "-H", "pwops@host1")
    assert "without a terminal, set FABRIC_SUDO_PASSWORD" in bed.fab(*words).said
    ran = bed.fab(*words, "--verbose", environment={"FABRIC_SUDO_PASSWORD": SUDO_PASSWORD}).ok()
    assert SUDO_PASSWORD not in ran.out + ran.err
    assert SUDO_PASSWORD not in bed.do("host1", "journalctl -t sudo")


@pytest.fixture
def locked(bed, tmp_path):
    """Return a copy of the lab's key with a passphrase, and the arguments that log in with it."""
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_bytes(bed.lab.key.read_bytes())
    bed.machine("ssh-keygen", "-p", "-N", "open sesame", "-f", str(key))
    return key, ("audit", "-i", str(key), "-H", f"root@{bed.hosts[0].address}")


@on_current
def test_login_error_names_passphrase_protected_key_even_if_another_key_is_rejected(bed, locked, tmp_path):
    key, words = locked
    bed.machine("ssh-keygen", "-N", "", "-t", "ed25519", "-f", str(tmp_path / "other"))
    ran = bed.run(*words, "-i", str(tmp_path / "other"))
    assert ran.status == 3
    assert ran.said.endswith(
        f"{key} has a passphrase, and ssh-agent does not hold it\n"
        f"  -> `ssh-add {key}`, or give the passphrase with --prompt-for-passphrase"
    )


@pytest.mark.long
@on_current
def test_encrypted_key_logs_in_with_passphrase_or_ssh_agent(bed, locked, tmp_path):
    _, words = locked
    for phrase, expected in (("open sesame", 0), ("wrong", 3)):
        answers = [("SSH keys: ", phrase)]
        status, shown = run_in_terminal(
            bed, *words, "--prompt-for-passphrase", answers=answers, inventory=None
        )
        assert (status, "passphrase, and" in " ".join(shown.split())) == (expected, bool(expected)), shown
    agent = {"SSH_AUTH_SOCK": str(tmp_path / "agent")}
    command = ("/usr/bin/ssh-agent", "-D", "-a", agent["SSH_AUTH_SOCK"])
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env={"SSH_ASKPASS": "/bin/false"}) as process:
        try:
            wait_for((tmp_path / "agent").exists, 10, "the agent")
            subprocess.run(("ssh-add", bed.lab.key), env=agent, check=True)
            bed.run(*words, environment=agent).ok()
            subprocess.run(("ssh-add", "-c", bed.lab.key), env=agent, check=True)
            assert "ssh-agent did not sign" in bed.run(*words, environment=agent).said
        finally:
            process.terminate()


@pytest.mark.long
@on_current
def test_runbook_prompts_once_per_host_and_releases_locks_between_steps(clean, site):
    site.serve(ssh=f"Host web2\nProxyJump gate\nHost gate\nHostName {clean.hosts[2].address}\nPort 22")
    wanted = {"images": clean.wanted()["images"], "hosts": {"web1": None, "web2": None}}
    inventory = clean.write("web.yml", wanted)
    status, asked, shown = site.typed("runbook.deploy-and-verify", answers=[CODE] * 2, inventory=inventory)
    assert (status, sorted(asked)) == (0, ["web1", "web2"]), shown
    assert "2 of 2 directed pairs green" in shown
    words = ("runbook.rotate-secrets", "destroy-overlay", "--yes")
    status, asked, shown = site.typed(*words, answers=["code-2"] * 2, inventory=inventory)
    assert (status, sorted(asked)) == (0, ["web1", "web2"]), shown


@pytest.mark.long
@on_current
def test_extra_connections_reuse_password_but_prompt_for_new_otp(site):
    site.serve("MaxSessions 1", hosts=1)
    status, asked, shown = site.typed("backends", "backends", answers=[LASTING])
    assert (status, asked) == (0, ["web1"]), shown
    assert int(site.bed.do("host1", "wc -l < /etc/asking/tries")) > 1
    status, asked, shown = site.typed("backends", answers=[f"code-{n}" for n in range(1, 20)])
    assert status == 0, shown
    assert shown.count("another connection needs a new answer") == len(asked) - 1 > 0


@pytest.mark.long
@on_current
def test_ssh_login_reconnects_after_waiting_on_another_hosts_slowly_answered_prompt(site):
    site.serve()

    def slowly():
        connected = f"ss -Htn state established sport = :{PORT}"

        def count():
            return sum(bool(site.bed.do(name, connected)) for name in ("host1", "host2"))

        wait_for(lambda: count() == 2, 30, "both hosts' connections")
        wait_for(lambda: count() == 1, 60, "the waiting host to hang up")
        return CODE

    status, asked, shown = site.typed("audit", answers=[slowly, CODE])
    assert (status, sorted(asked)) == (0, ["web1", "web2"]), shown


@pytest.mark.long
@on_current
@pytest.mark.parametrize(
    ("answers", "status", "said"),
    [
        (["\x03"], 130, "overweave: interrupted"),
        (["\x04"], 3, "and got no answer"),
        (["a", "b", "c"], 3, "the answer to its prompt was wrong"),
    ],
    ids=["Ctrl-C", "Ctrl-D", "wrong"],
)
def test_cancelled_or_wrongly_answered_prompt_fails_with_reason(site, answers, status, said):
    site.serve(hosts=1)
    ended, asked, shown = site.typed("audit", answers=answers)
    assert (ended, len(asked)) == (status, len(answers)), shown
    assert said in " ".join(shown.split())


@pytest.mark.long
@on_current
@pytest.mark.parametrize(
    "methods", ["publickey,password", "keyboard-interactive", "password", "keyboard-interactive,publickey"]
)
def test_password_based_ssh_methods_work_by_prompt_or_login_password_option(site, methods):
    site.serve(f"AuthenticationMethods {methods}", hosts=1)
    status, asked, shown = site.typed("audit", answers=[CODE])
    assert (status, asked) == (0, ["web1"]), shown
    words = (*site.words, "audit", "--prompt-for-login-password")
    status, shown = run_in_terminal(site.bed, *words, answers=[("SSH auth: ", LASTING)], inventory=None)
    assert (status, PASSWORD_PROMPT in shown) == (0, False), shown


@pytest.mark.long
@on_current
def test_login_does_not_prompt_in_batch_mode_or_after_rejected_key(site):
    site.serve(ssh="BatchMode yes", hosts=1)
    status, asked, shown = site.typed("audit", answers=[])
    assert (status, asked, "BatchMode" in shown) == (3, [], True), shown
    site.serve("AuthenticationMethods any\nAuthorizedKeysFile none", hosts=1)
    status, asked, shown = site.typed("audit", answers=[])
    assert (status, asked) == (3, []), shown
    assert "no key or password was accepted" in " ".join(shown.split())


@pytest.mark.long
def test_sudo_rs_runs_tasks_and_reports_missing_or_wrong_password(tmp_path):
    lab = create_fresh_lab(
        f"r{SLOT}", hosts=1, subnet=f"10.99.{200 + SLOT}.0/24", engines=[CURRENT], like=["ubuntu"]
    )
    with open_bed(lab, tmp_path) as bed:
        assert "sudo-rs" in bed.do("host1", "sudo --version 2>&1")
        words = ("networks", "-H", "pwops@host1")
        assert "without a terminal, set FABRIC_SUDO_PASSWORD" in bed.fab(*words).said
        assert "does not take the password" in bed.fab(*words, environment={"FABRIC_SUDO_PASSWORD": "x"}).said
        bed.fab(*words, environment={"FABRIC_SUDO_PASSWORD": SUDO_PASSWORD}).ok()
        bed.fab("networks", "-H", "ops@host1").ok()

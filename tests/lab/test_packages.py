"""Only the packages of Overweave's own transaction are removed, with the real apt and dpkg."""

from __future__ import annotations

import pytest

from overweave.core.command import change_script
from overweave.remote.packages import OWN_PACKAGES_QUERY, TUNNEL_PACKAGES_FILE, build_package_script

pytestmark = pytest.mark.lab

TOOLS, PROGRAM = "wireguard-tools", "wireguard-go"
DEFINE_DUMMY = """\
dummy() { # NAME DEPENDS
  mkdir -p /tmp/dummies/$1/DEBIAN
  printf '%s\\n' "Package: $1" "Version: 1" "Architecture: all" "Maintainer: lab" "Depends: ${2:-dpkg}" \\
    "Description: dummy" > /tmp/dummies/$1/DEBIAN/control
  dpkg-deb -b /tmp/dummies/$1 > /dev/null
}
"""
# The other program gets the lock just before our apt does.
RACE_WITH_OTHER_INSTALL = """\
dummy upgraded; dummy new
dpkg -i /tmp/dummies/upgraded.deb; dpkg --unpack /tmp/dummies/upgraded.deb
cat > /usr/local/bin/apt-get << 'END'
#!/bin/sh
rm /usr/local/bin/apt-get
dpkg --configure upgraded && dpkg -i /tmp/dummies/new.deb && exec /usr/bin/apt-get "$@"
END
chmod +x /usr/local/bin/apt-get
"""
HOLD_DPKG_LOCK = """\
cp /usr/bin/perl /tmp/dummies/other-apt
systemd-run --quiet --collect --unit other-apt /tmp/dummies/other-apt -MFcntl -e '
  open F, ">>", "/var/lib/dpkg/lock-frontend"; $lock = pack "sx30", F_WRLCK; fcntl F, F_SETLKW, $lock; sleep'
until grep -q " $(systemctl show -p MainPID --value other-apt) " /proc/locks; do sleep 0.1; done
"""
EARLIER_APT = "apt-get -qq -y -o DPkg::Lock::Timeout=60 -o Dpkg::Use-Pty=0 --no-install-recommends"
CLEANUP_SCRIPT = f"""\
systemctl stop other-apt 2> /dev/null || :
rm -rf /tmp/dummies /usr/local/bin/apt-get {TUNNEL_PACKAGES_FILE} /var/lib/dpkg/info/{TOOLS}.prerm
rmdir /var/lib/overweave 2> /dev/null || :
dpkg --purge upgraded new needs {TOOLS} {PROGRAM} 2> /dev/null
"""
WAITING = "waiting for the package lock, which is held by other-apt (pid "


@pytest.fixture
def do(clean):
    """Yield a function that runs a script on host1, where the shell function dummy builds a package."""
    clean.do("host1", "mkdir -p /tmp/dummies")
    yield lambda text: clean.do("host1", DEFINE_DUMMY + text)
    clean.do("host1", CLEANUP_SCRIPT)


def script(action, *packages):
    return change_script(*build_package_script(action, "apt-get", packages)).to_shell_line()


def read_package_states(do):
    listed = do("dpkg-query -W -f '${Package} ${db:Status-Abbrev}\\n'")
    found = dict(line.split() for line in listed.splitlines())
    return {name: found[name] for name in ("upgraded", "new", "needs", TOOLS, PROGRAM) if name in found}


def test_removal_keeps_packages_installed_concurrently_by_others(do):
    do(RACE_WITH_OTHER_INSTALL)
    do(script("install", TOOLS, PROGRAM))
    assert do(OWN_PACKAGES_QUERY.to_shell_line()).split() == [PROGRAM, TOOLS]
    do(script("remove"))
    assert read_package_states(do) == {"upgraded": "ii", "new": "ii"}


def test_rollback_removes_only_packages_of_its_own_step(do):
    do(script("install", TOOLS))
    do(script("install", PROGRAM))
    do(script("undo", PROGRAM))
    assert read_package_states(do) == {TOOLS: "ii"}
    assert do(OWN_PACKAGES_QUERY.to_shell_line()).split() == [TOOLS]


def test_package_with_dependents_is_kept_and_not_marked_for_removal(do):
    do(script("install", TOOLS, PROGRAM))
    do(f"dummy needs {TOOLS}; dpkg -i /tmp/dummies/needs.deb")
    assert do(script("remove")).strip() == f"{TOOLS} stays: other packages need it"
    assert read_package_states(do) == {"needs": "ii", TOOLS: "ii"}


@pytest.mark.long
def test_failed_package_removal_reports_error_and_can_be_retried(do):
    do(script("install", TOOLS))
    refuse = f"/var/lib/dpkg/info/{TOOLS}.prerm"
    do(f"printf '#!/bin/sh\\necho not today; exit 1\\n' > {refuse}; chmod +x {refuse}")
    said = do(f"{script('remove')} 2>&1 || echo status $?")
    assert "not today" in said
    assert said.strip().endswith("status 1")
    do(f"rm {refuse}; {script('remove')}")
    assert read_package_states(do) == {}


@pytest.mark.parametrize("history", [True, False], ids=["with apt's history", "without"])
def test_package_on_old_install_list_is_removed_only_with_evidence_that_we_installed_it(do, history):
    do(f"dummy new; dpkg -i /tmp/dummies/new.deb; {EARLIER_APT} install {TOOLS}")
    do(f"apt-get -y install {PROGRAM}")
    do("gzip -f /var/log/apt/history.log" if history else "rm /var/log/apt/history.log*")
    listed = f"new nftables {TOOLS} {PROGRAM if history else ''}"
    do(f"mkdir -p /var/lib/overweave; printf '%s\\n' {listed} > {TUNNEL_PACKAGES_FILE}")
    assert do(OWN_PACKAGES_QUERY.to_shell_line()).split() == [TOOLS]
    assert "new stays: nothing shows that Overweave has installed it" in do(script("remove"))
    assert read_package_states(do) == {"new": "ii", PROGRAM: "ii"}
    assert do("command -v nft")


@pytest.mark.long
def test_deploy_and_destroy_wait_for_dpkg_lock_and_name_holder(clean, do):
    def while_locked(*words):
        do(HOLD_DPKG_LOCK)
        run = clean.start(*words, inventory=clean.inventory)
        seen = any(WAITING in line for line in run.stderr)
        do("systemctl stop other-apt")
        out, err = run.communicate()
        assert (seen, run.returncode) == (True, 0), out + err

    while_locked("deploy-overlay", "--encrypt", "--yes")
    assert read_package_states(do)[TOOLS] == "ii"
    while_locked("destroy-overlay", "--yes")
    assert read_package_states(do) == {}

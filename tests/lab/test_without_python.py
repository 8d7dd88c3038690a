"""Hosts that lack an interpreter: host1 has no Perl, host2 can install Python, and host3 can't."""

from __future__ import annotations

import pytest
from tests.lab import swarms
from tests.lab.host_state import diff_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

REMOVE_PERL = """\
rm /usr/bin/perl
echo 'AllowTcpForwarding no' >> /etc/ssh/sshd_config
systemctl reload ssh
"""
# A package of the host's own interpreter, in a repository of its own.
OFFER_PYTHON = """\
mkdir -p /srv/python/tree/DEBIAN /srv/python/tree/usr/bin
cd /srv/python
cp "$(readlink -f /usr/bin/python3)" tree/usr/bin/
printf '%s\\n' 'Package: python3' 'Version: 1' 'Architecture: all' 'Maintainer: lab' 'Description: lab' \\
  > tree/DEBIAN/control
dpkg-deb -Znone -b tree python3.deb
sum=$(sha256sum python3.deb | cut -d ' ' -f 1)
printf 'Filename: ./python3.deb\\nSize: %s\\nSHA256: %s\\n' "$(stat -c %s python3.deb)" "$sum" |
  cat tree/DEBIAN/control - > Packages
echo 'deb [trusted=yes lang=none] file:/srv/python ./' >> /etc/apt/sources.list
"""
REMOVE_PYTHON = 'apt-get -qq -y purge "$(basename "$(readlink -f /usr/bin/python3)")-minimal"'
LIST_PYTHONS = "ls /usr/bin | grep '^python' || :"


def test_deploy_installs_python_where_possible_and_works_without_python(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path) as bed:
        bed.do("host1", REMOVE_PERL)
        bed.do("host2", OFFER_PYTHON)
        for name in ("host2", "host3"):
            bed.do(name, REMOVE_PYTHON)
            assert bed.do(name, LIST_PYTHONS) == ""
        before = bed.state()

        ran = bed.deploy().ok()
        assert ALL_PAIRS_GREEN in ran.out
        (warning,) = (line for line in ran.err.splitlines() if "Python could not be installed" in line)
        assert "host3" in warning
        assert bed.do("host2", LIST_PYTHONS)
        assert bed.deploy().ok().out == NOTHING_TO_DO
        skipped = [line for line in bed.prove(ALL_PAIRS_GREEN).out.splitlines() if "Python" in line]
        assert skipped
        assert all("host3" in line and "host1" not in line and "host2" not in line for line in skipped)

        bed.do("host3", "systemctl restart overweave-boot")
        journal = "journalctl -u overweave-boot -o cat"
        wait_for(lambda: "all there" in bed.do("host3", journal), 60, "the end of the boot unit")

        bed.fab("destroy-overlay", "--yes").ok()
        assert bed.do("host2", LIST_PYTHONS) == ""
        assert diff_persistent_state(before, bed.state()) == []

"""The relay between two hosts' rsync reports the cause of a failure, and not its consequence."""

import pytest
from tests.kernel.test_project_data import Shop

from overweave.core.errors import ConnectionProblem, OverweaveError
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.kernel
MOVE = "--place=db=b --move-data"
START_LINE = b"@RSYNCD: OK"


@pytest.fixture
def shop(project_hosts, tmp_path):
    yield Shop(project_hosts, tmp_path / "shop").start()
    for host in project_hosts:
        host.on_send = lambda data: data


@pytest.mark.parametrize("error", [OSError(), ConnectionProblem("the connection has ended", host="b")])
def test_lost_connection_is_reported_although_the_complaint_of_rsync_comes_first(shop, error):
    def fail_late(data):
        if not (data.startswith(b"data ") and START_LINE in data):
            return data
        processes = [program.process for program in shop.b._programs if not program.process.stdout.closed]
        for process in processes:
            process.stdin.close()
        wait_for(lambda: any(process.stdout.closed for process in processes), 60, "the end of the request")
        raise error

    shop.b.on_send = fail_late
    with pytest.raises(ConnectionProblem) as raised:
        shop.up(MOVE)
    assert (raised.value.host, shop.list_databases()) == ("b", {"c": ["row"]})


def test_failure_of_rsync_is_not_blamed_on_the_connection(shop):
    shop.b.on_send = lambda data: data.replace(START_LINE, b"@ERROR: no!")
    with pytest.raises(OverweaveError, match="rsync can't copy") as raised:
        shop.up(MOVE)
    assert not isinstance(raised.value, ConnectionProblem)

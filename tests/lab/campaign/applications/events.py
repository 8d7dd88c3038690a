"""What happens to the shop. The events come from what wakes an operator, not from what `check` looks for.

nginx is on host 1, web on 1 and 2, the worker on 2, and the database on 3.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.lab.campaign.applications.stack import Shop

from overweave.lab import faults

Step = Callable[[Shop], object]


@dataclass(frozen=True)
class Event:
    """Something that happens to the shop.

    - ``by_hand``: what no printed command can do, such as deleting a bad order. It precedes the fixes.
    - ``undo``: ends the event if no fix has.
    - ``limit``: why the harm can't be seen from outside a container.
    - ``endangers_data``: it is harmful although visitors notice nothing yet.
    - ``interrupts``: the shop is down for a while, so only the verdicts after its return count.
    - ``warning``: the check that has to warn.
    - ``asks_all``: the other commands that give a verdict are run, too.
    """

    name: str
    steps: Sequence[Step]
    by_hand: Sequence[Step] = ()
    undo: Sequence[Step] = ()
    limit: str = ""
    endangers_data: bool = False
    interrupts: bool = False
    warning: str = ""
    asks_all: bool = False


def on(digits: int, script: str) -> Step:
    """Return a step that runs a script on the hosts with these digits. It can call `stack.FUNCTIONS`."""
    return lambda shop: [shop.run_script(int(digit), script) for digit in str(digits)]


def sql(statement: str) -> Step:
    return on(3, f'sql "{statement}"')


def enter(command: str) -> Step:
    return lambda shop: shop.enter(command).ok()


def set_variables(**values: str) -> Step:
    return lambda shop: shop.set_variables(**values)


def order(item: str) -> Step:
    return sql(f"insert into orders (item) values ('{item}')")


def edit_nginx(old: str, new: str) -> Step:
    """Return a step that edits the mounted file in place, as the container would not see a new one."""
    path = "$(docker inspect -f '{{(index .Mounts 0).Source}}' $(of nginx))"
    return on(1, f"file={path}; sed 's/{old}/{new}/' $file > /run/edited; cat /run/edited > $file")


def restart(digits: int, service: str) -> Step:
    return on(digits, f"docker restart -t 1 $(of {service})")


def while_stopped(number: int, service: str, script: str) -> Step:
    return on(number, f"docker stop $(of {service}); {script}; docker start $(of {service})")


def cut_off_worker(shop: Shop) -> None:
    first, host, third = shop.bed.hosts
    faults.cut_off_peers(host, str(first.address), str(third.address))
    time.sleep(35)  # The length of the cut is the event.
    faults.clear_faults(host)


DELETE_ORDERS = sql("delete from orders where not done")
RELOAD_NGINX = on(1, "kill -HUP $(pid nginx)")
RELOAD_DATABASE = on(3, "kill -HUP $(pid db)")
AWAIT_SICK_WEB = "for _ in $(seq 30); do docker ps | grep -q unhealthy && break; sleep 1; done"
UNTESTED = "all processes run, and the project's health checks don't try this"

STOPS = (
    Event("worker killed", [on(2, "docker kill $(of worker)")], asks_all=True),
    Event("nginx removed", [on(1, "docker rm -f $(of nginx)")]),
    Event("database stopped and pruned", [on(3, "docker stop $(of db); docker container prune -f")]),
    Event("worker paused", [on(2, "docker pause $(of worker)")], undo=[on(2, "docker unpause $(of worker)")]),
    Event(
        "worker without a restart policy exits with 0",
        [on(2, "docker update --restart no $(of worker)"), order("quit")],
        limit="in its first ten minutes, it looks like a job that has finished",
        by_hand=[DELETE_ORDERS, on(2, "docker update --restart unless-stopped $(of worker)")],
        undo=[restart(2, "worker")],
    ),
    Event(
        "nginx's port taken during a restart",
        [
            on(1, "docker stop $(of nginx); docker run -d --name squatter -p 8080:80 stock:1 httpd -fh /tmp"),
            on(1, "! docker start $(of nginx)"),
        ],
        by_hand=[on(1, "docker rm -f squatter")],
    ),
    Event("worker taken off its network", [on(2, "docker network disconnect shop_default $(of worker)")]),
)
CRASHES = (
    Event("poison order", [order("poison")], by_hand=[DELETE_ORDERS], asks_all=True),
    Event("worker segfaults 4 s after each start", [order("segfault")], by_hand=[DELETE_ORDERS]),
    Event("worker out of memory", [order("huge")], by_hand=[DELETE_ORDERS]),
    Event("worker exits with 0 again and again", [order("quit")], by_hand=[DELETE_ORDERS]),
    Event(
        "release crashes at its first order",
        [set_variables(WORKER="broken"), enter("up"), set_variables(WORKER="1")],
        undo=[enter("up")],
    ),
    Event(
        "nginx restarted with a typo",
        [edit_nginx("events", "evnets"), restart(1, "nginx")],
        by_hand=[edit_nginx("evnets", "events")],
    ),
    Event(
        "chmod 777 on the database",
        [while_stopped(3, "db", "chmod 777 /mnt/data/data")],
        by_hand=[on(3, "chmod 700 /mnt/data/data")],
    ),
)
HANGS = (
    Event("all web frozen", [on(12, "signal STOP web")], undo=[on(12, "signal CONT web")], asks_all=True),
    Event("database frozen", [on(3, "kill -STOP $(pid db)")], undo=[on(3, "signal CONT db")]),
    Event("nginx frozen", [on(1, "signal STOP nginx")], undo=[on(1, "signal CONT nginx")]),
    Event("worker frozen", [on(2, "signal STOP worker")], undo=[on(2, "signal CONT worker")]),
    Event(
        "database out of connections",
        [sql("alter role shop connection limit 1")],
        by_hand=[sql("alter role shop connection limit -1")],
    ),
    Event(
        "pg_hba.conf admits only localhost",
        [on(3, "echo host all all 127.0.0.1/32 trust > /mnt/data/data/pg_hba.conf"), RELOAD_DATABASE],
        by_hand=[on(3, "echo host all all all trust > /mnt/data/data/pg_hba.conf"), RELOAD_DATABASE],
    ),
)
DISKS = (
    Event("database's disk full", [on(3, "fill /mnt/data")], by_hand=[on(3, "rm /mnt/data/filler")]),
    Event(
        "Docker's disk full", [on(2, "fill /var/lib/docker")], by_hand=[on(2, "rm /var/lib/docker/filler")]
    ),
    Event(
        "receipts' disk out of inodes",
        [on(2, "mkdir /mnt/receipts/many; cd /mnt/receipts/many; ! seq 5000 | xargs touch")],
        by_hand=[on(2, "rm -r /mnt/receipts/many")],
    ),
    Event(
        "receipts' disk read-only",
        [on(2, "mount -o remount,ro /mnt/device")],
        undo=[on(2, "mount -o remount,rw /mnt/device")],
    ),
    Event(
        "database starts without its disk",
        [while_stopped(3, "db", "umount /mnt/data")],
        by_hand=[on(3, "mount --bind /mnt/device /mnt/data")],
        undo=[restart(3, "db")],
    ),
    Event(
        "second PostgreSQL on the same data",
        [on(3, "docker run -d --name second -u nobody -v /mnt/data:/tmp stock:1 database")],
        undo=[on(3, "docker rm -f second"), restart(3, "db")],
        endangers_data=True,
    ),
)
HIDDEN = (
    Event(
        "worker deadlocked", [order("deadlock")], undo=[DELETE_ORDERS, restart(2, "worker")], limit=UNTESTED
    ),
    Event(
        "column renamed under the running code",
        [sql("alter table orders rename item to article")],
        undo=[sql("alter table orders rename article to item")],
        limit=UNTESTED,
    ),
    Event(
        "nginx reloaded with a wrong name",
        [edit_nginx("web:8000", "wbe:8000"), RELOAD_NGINX],
        undo=[edit_nginx("wbe:8000", "web:8000"), RELOAD_NGINX],
        limit=UNTESTED,
    ),
)
HARMFUL = (*STOPS, *CRASHES, *HANGS, *HIDDEN, *DISKS)
"""The disks come last, as two servers on one folder may damage the database."""

HARMLESS = (
    Event("worker crashes once", [on(2, "kill -KILL $(pid worker)")]),
    Event("worker restarted by hand four times", [restart(2, "worker")] * 4),
    Event("nginx and gunicorn reloaded", [RELOAD_NGINX, on(12, "kill -HUP $(pid web)")]),
    Event(
        "one web of two frozen",
        [on(2, f"signal STOP web; {AWAIT_SICK_WEB}")],
        undo=[on(2, "signal CONT web")],
        warning="placement.unhealthy",
        asks_all=True,
    ),
    Event(
        "database's disk at 92 %",
        [on(3, "fill /mnt/data 48")],
        by_hand=[on(3, "rm /mnt/data/filler")],
        warning="resources.disk",
    ),
    Event(
        "backup with --volumes-from",
        [on(3, "docker run -d --name backup --volumes-from $(of db) stock:1 sh -c 'tar c /tmp | sleep 600'")],
        undo=[on(3, "docker rm -f backup")],
    ),
    Event(
        "shell left open by compose run",
        [on(3, "docker compose run -d --no-deps --name shell db sleep 600")],
        undo=[on(3, "docker rm -f shell")],
    ),
    Event("one-off command fails three times", [on(2, "! docker compose run -T --no-deps worker false")] * 3),
    Event(
        "somebody else's container crashes in a loop",
        [on(1, "docker run -d --name other --restart always --network none stock:1 false")],
        undo=[on(1, "docker rm -f other")],
    ),
    Event(
        "old receipts and finished jobs cleaned up",
        [on(2, "rm /mnt/receipts/*"), on(12, "docker container prune -f")],
    ),
    Event("database restarted", [enter("restart db")], interrupts=True),
    Event("worker's host cut off for 35 s", [cut_off_worker], interrupts=True),
)

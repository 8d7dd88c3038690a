"""The form of an event, and the steps that events are made of."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from tests.lab.campaign.applications.stack import Shop

from overweave.lab import faults

Step = Callable[[Shop], object]


@dataclass(frozen=True)
class Event:
    """Something that happens to the shop.

    - ``release``: the variables of an `up` that follows the steps. It must fail if it lets visitors down.
    - ``is_undone``: that release fails, and the former one returns.
    - ``listed``: it happens while the inventory lists visits. No other visit could tell its harm.
    - ``by_hand``: what no printed command can do, such as deleting a bad order. It precedes the fixes.
    - ``undo``: ends the event if no fix has.
    - ``endangers_data``: it is harmful although visitors notice nothing yet.
    - ``interrupts``: the shop is down for a while, so only the verdicts after its return count.
    - ``warning``: the check that has to warn.
    - ``asks_all``: the other commands that give a verdict are run, too.
    """

    name: str
    steps: Sequence[Step] = ()
    release: Mapping[str, str] = field(default_factory=dict)
    listed: bool = False
    by_hand: Sequence[Step] = ()
    undo: Sequence[Step] = ()
    endangers_data: bool = False
    interrupts: bool = False
    is_undone: bool = False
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
    return on(1, f"sed 's/{old}/{new}/' nginx.conf > /run/edited; cat /run/edited > nginx.conf")


def restart(digits: int, service: str) -> Step:
    return on(digits, f"docker restart -t 1 $(of {service})")


def while_stopped(number: int, service: str, script: str) -> Step:
    return on(number, f"docker stop $(of {service}); {script}; docker start $(of {service})")


def cut_off_worker(shop: Shop) -> None:
    first, host, third = shop.bed.hosts
    faults.cut_off_peers(host, str(first.address), str(third.address))
    time.sleep(35)  # The length of the cut is the event.
    faults.clear_faults(host)


def configure_nginx(directives: str) -> Step:
    """Return a step that reloads nginx with further directives for its server, in place of earlier ones."""
    write = f"echo {shlex.quote(directives)} | docker exec -i $(of nginx) tee /tmp/more.conf"
    return on(1, f"{write}; docker exec $(of nginx) nginx -tc /conf/nginx.conf; kill -HUP $(pid nginx)")


def in_web(digits: int, command: str) -> Step:
    return on(digits, f"docker exec $(of web) {command}")


def recreate(digits: int, service: str) -> Step:
    return on(digits, f"docker compose up -d --no-deps --force-recreate {service}")

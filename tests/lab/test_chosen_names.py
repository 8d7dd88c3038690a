"""A name that the user has chosen on a shared network has one owner among all projects and hosts."""

from __future__ import annotations

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed

pytestmark = pytest.mark.lab

COMPOSE = """\
services:
  web:
    image: IMAGE
    command: sh -c 'mkdir -p /www; echo $COMPOSE_PROJECT_NAME > /www/who; exec httpd -f -h /www'
    stop_signal: KILL
    container_name: shop-web
    networks: {default: , proxy: {aliases: [orders]}}
networks: {proxy: {external: true}}
"""
APART = "services: {web: {container_name: !reset null, networks: !override [default]}}\n"
REFUSED = 4


@pytest.fixture(scope="module", params=["swarm", "routed"])
def shop(request, tmp_path_factory):
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("names")) as bed:
        (shop := Project(bed, "shop")).write({"compose.yaml": COMPOSE})
        shop.up(f"--backend={request.param}", *shop.place(web=1)).ok()
        yield shop


def refuse(project, *words):
    ran = project.up(*words)
    assert ran.status == REFUSED, ran.err
    return " ".join(ran.err.split())


def list_answers(shop, name):
    calls = f"for n in $(seq 20); do wget -qO- http://{name}/who; done"
    return set(shop.on(2, f"docker run --rm --network proxy {shop.bed.image} sh -c '{calls}'").split())


def test_second_project_on_another_host_gets_none_of_the_first_ones_callers(shop):
    (drill := Project(shop.bed, "drill")).write({"compose.yaml": COMPOSE})
    words = "-p", "drill", *drill.place(web=3)
    refusal = refuse(drill, *words)
    for name in ("shop-web", "orders"):
        assert f"name {name} on the network proxy: the container shop-web of the project shop on" in refusal
    assert not drill.list_containers()

    drill.write({"compose.override.yaml": APART})
    drill.up(*words).ok()
    assert list_answers(shop, "shop-web") == {"shop"}


def test_container_of_no_project_owns_its_names_and_fails_the_check_beside_another_owner(shop):
    names = "--name stray --network-alias orders --network-alias mail"
    shop.on(2, f"docker run -d --stop-signal KILL --network proxy {names} {shop.bed.image} sleep 1d")
    checked = shop.bed.run("check", *shop.hosts)
    report = " ".join(checked.out.split())
    assert (checked.status, "the name orders has several owners" in report) == (1, True), report
    assert "NOT healthy: 1 error" in report
    shop.up(*shop.place(web=3)).ok()

    shop.on(2, "docker stop stray")
    shop.write({"compose.yaml": COMPOSE.replace("orders", "mail")})
    with shop.expect_restarts():
        assert "name mail on the network proxy: the container stray of no project on" in refuse(shop)

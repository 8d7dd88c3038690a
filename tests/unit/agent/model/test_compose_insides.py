"""What Compose's labels say of a container, and that one module knows them."""

from pathlib import Path

import pytest

import overweave
from overweave.agent.model.compose_insides import COMPOSE_PREFIX, is_one_off, parse_dependencies
from overweave.agent.model.shared_containers import identify_service
from overweave.agent.project.base.state import is_of_service


@pytest.mark.parametrize(
    ("own", "others", "role"),
    [
        ({"oneoff": "False"}, {}, "replica"),
        ({"oneoff": "True"}, {}, "one-off"),
        ({"hook": "pre_start"}, {}, "one-off"),
        ({"oneoff": "False", "container-number": "1"}, {"com.docker.job.id": "7"}, "one-off"),
    ],
    ids=["up", "run", "hook", "job"],
)
def test_only_a_replica_is_a_services_container(own, others, role):
    own = own | {"project": "shop", "service": "web"}
    labels = {COMPOSE_PREFIX + key: value for key, value in own.items()} | others
    assert is_of_service({"Labels": labels}) == bool(identify_service(labels)) == (role == "replica")
    assert is_one_off(labels) == (role == "one-off")


def test_dependencies_are_read_as_any_version_writes_them():
    found = parse_dependencies("a,b:service_healthy,c:service_started:true")
    assert found == {"a": ("", False), "b": ("service_healthy", False), "c": ("service_started", True)}
    assert parse_dependencies("") == {}


def test_no_other_module_spells_out_a_label_of_compose():
    modules = Path(overweave.__file__).parent.rglob("*.py")
    assert [path.name for path in modules if COMPOSE_PREFIX in path.read_text()] == ["compose_insides.py"]

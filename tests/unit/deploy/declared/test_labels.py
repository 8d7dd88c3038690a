"""Labels and options are free text: engines receive them verbatim, and they cause no false drift."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.core.errors import InventoryError
from overweave.inventory import load

SHOP = {"driver": "bridge", "subnets": ["10.77.0.0/24"]}
UNUSUAL_VALUES = {
    "line end": "the shop's network\n",
    "tab": "team\tweb",
    "blanks at the ends": "  web ",
    "joined emoji": "👨\u200d👩\u200d👧",
    "no-break space": "web\u00a0shop",
    "escape sequence": "\x1b[31mred",
    "line separator": "a\u2028b",
    "empty": "",
    "long": "x" * 10_000,
    "word for nothing": "unset",
}


class JsonRoundTripWorld(SimulatedFleet):
    """A simulated fleet whose networks pass through JSON, as they would to an engine and back."""

    def do(self, step, host):
        super().do(step, host)
        self.networks = json.loads(json.dumps(self.networks))


@pytest.mark.parametrize("value", UNUSUAL_VALUES.values(), ids=UNUSUAL_VALUES)
def test_unusual_labels_and_options_converge_in_single_run(value):
    about = {"labels": {"note": value}, "options": {"com.example.note": value}}
    world = JsonRoundTripWorld({"shop": SHOP | about}, hosts=1)
    world.apply()
    world.wanted = {"shop": SHOP}
    assert len(world.decide().drift[0].differences) == 2, "it would have been noticed"
    world.wanted = {"shop": SHOP | about}
    assert world.apply() == []


TEXT = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"))


@given(st.dictionaries(TEXT, TEXT, max_size=3))
def test_arbitrary_label_text_causes_no_drift(labels):
    world = JsonRoundTripWorld({"shop": SHOP | {"labels": labels}}, hosts=1)
    world.apply()


def test_drift_message_quotes_invisible_or_ambiguous_label_values():
    world = JsonRoundTripWorld({"shop": SHOP | {"labels": {"team": "web"}}}, hosts=1)
    world.apply()
    for value, shown in (("web ", "'web '"), ("web\n", r"'web\n'"), ("", "''"), ("unset", "'unset'")):
        world.wanted = {"shop": SHOP | {"labels": {"team": value}}}
        (refused,) = world.refused()
        assert refused.startswith(f"host1: network shop differs: label team web, wanted {shown}\n")


def test_label_key_with_surrogate_or_nul_is_refused():
    for key in ("\ud83d", "a\0b"):
        with pytest.raises(InventoryError, match="is no text"):
            load.parse_fleet(
                json.dumps({"hosts": {"a": {}}, "networks": {"shop": SHOP | {"labels": {key: "x"}}}})
            )


@pytest.mark.parametrize(
    ("typed", "before"),
    [("1.10", "1.1"), ("0125", "85"), ("12:30", "750"), ("true", "True"), ("no", "False")],
)
def test_label_values_mangled_by_yaml_typing_in_old_release_do_not_count_as_changed(typed, before):
    world = JsonRoundTripWorld({"shop": SHOP | {"labels": {"note": before}}}, hosts=1)
    world.apply()
    world.wanted = {"shop": SHOP | {"labels": {"note": typed}}}
    assert world.decide().drift == ()
    world.wanted = {"shop": SHOP | {"labels": {"note": f"{typed}x"}}}
    assert world.decide().drift


@pytest.mark.parametrize(
    "value", ["2024-02-30", "[" * 5000, "1 # one", "0b_", "9" * 5000], ids=lambda v: v[:9]
)
def test_changed_label_is_detected_even_if_new_value_is_tricky_to_parse_as_yaml(value):
    world = JsonRoundTripWorld({"shop": SHOP | {"labels": {"note": "1"}}}, hosts=1)
    world.apply()
    world.wanted = {"shop": SHOP | {"labels": {"note": value}}}
    assert world.decide().drift

"""YAML that libyaml alone does not take: further characters in anchors, and empty documents."""

from pathlib import Path

import pytest

from overweave.core.errors import InventoryError
from overweave.inventory.compose.text import ComposeError, list_top_keys, parse_document
from overweave.inventory.yaml_text import compose_yaml, find_key_line, node_to_value

FILE = Path("compose.yaml")


@pytest.mark.parametrize("name", ["a.b", ".a", "a/b", "a$b", "a+b@c", "a*b", "a#b", "a?b"])
def test_anchor_has_the_characters_that_compose_allows(name, tmp_path):
    text = (
        f"# größer &{name}\nx-a: &{name} {{image: één}}\nx-b: &a_b other\n"
        f"services:\n  one: *{name}\n  two:\n    <<: [*{name}]\n    user: *a_b\n"
        f'    command: "run &{name}"\n    entrypoint: |\n      ls *{name} && ls &{name}\n'
    )
    assert parse_document(text, FILE)["services"] == {
        "one": {"image": "één"},
        "two": {
            "image": "één",
            "user": "other",
            "command": f"run &{name}",
            "entrypoint": f"ls *{name} && ls &{name}\n",
        },
    }
    (tmp_path / FILE).write_text(text)
    assert "services" in list_top_keys(tmp_path / FILE)


def test_alias_needs_the_very_name_of_its_anchor():
    with pytest.raises(ComposeError, match=r"line 2: .*undefined alias 'a/b'"):
        parse_document("x: &a.b 1\ny: *a/b\n", FILE)


@pytest.mark.parametrize(("before", "after"), [("---\n", "---\n"), ("---\n---\n", "...\n---\n# end\n")])
def test_inventory_may_have_empty_documents_around_it(before, after):
    text = f"{before}hosts: [a]\n{after}"
    assert node_to_value(compose_yaml(text)) == {"hosts": ["a"]}
    assert find_key_line(text, "hosts") == before.count("\n") + 1


def test_second_document_of_an_inventory_is_named():
    with pytest.raises(InventoryError, match="line 3: a second document begins here"):
        compose_yaml("hosts: [a]\n---\nhosts: [b]\n")

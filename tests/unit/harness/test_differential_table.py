"""CI leaves the comparison with one host out, but must notice if its table can no longer be read."""

from tests.lab.differential import table


def test_table_of_differences_has_a_column_for_the_bridge_and_each_backend():
    columns = (table.BRIDGE, *table.BACKENDS)
    assert [table.read_column(column)["the MTU"] for column in columns] == ["1500", "1450", "1450"]

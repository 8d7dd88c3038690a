"""Writes the shell scripts that stand in the Python source into a folder, for shellcheck.

    python scripts/shell_in_python.py FOLDER

It finds those that are passed to `change_script` or `query_script` as text or constants. A file is named
after the module and the line of that call.
"""

from __future__ import annotations

import ast
import importlib
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

SOURCE = Path(__file__).parents[1] / "src"
CALLS = ("change_script", "query_script")


def texts(node: ast.expr, names: Mapping[str, object]) -> list[str]:
    """The values that an expression of constants can have; none if they are known only at run time."""
    match node:
        case ast.Constant(value=str(text)):
            return [text]
        case ast.Name(id=name) if isinstance(value := names.get(name), str):
            return [value]
        case ast.BinOp(op=ast.Add()):
            return [left + right for left in texts(node.left, names) for right in texts(node.right, names)]
        case ast.IfExp():
            return texts(node.body, names) + texts(node.orelse, names)
    return []


def scripts() -> Iterator[tuple[str, str]]:
    for path in sorted(SOURCE.glob("overweave/**/*.py")):
        source = path.read_text()
        if not any(call in source for call in CALLS):
            continue
        module = ".".join(path.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__")
        names = vars(importlib.import_module(module))
        for node in ast.walk(ast.parse(source)):
            match node:
                case ast.Call(func=ast.Name(id=call), args=[first, *_]) if call in CALLS:
                    for number, text in enumerate(texts(first, names)):
                        yield f"{module}-{node.lineno}-{number}.sh", text


if __name__ == "__main__":
    for name, text in scripts():
        (Path(sys.argv[1]) / name).write_text(text)

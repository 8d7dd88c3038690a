"""A bytecode cache on lab hosts, for the programs that commands start there.

These programs come as source, and compiling it takes more than half of their start. A test starts the same
ones dozens of times. Services get no cache, because tests depend on how long they take to start.
"""

from pathlib import Path

HOOK = """
def _cache_bytecode():
    import builtins, marshal, os

    def compile_once(source, name, *more, _compile=compile, **options):
        if not str(name).startswith("agent/"):
            return _compile(source, name, *more, **options)
        path = "/var/cache/lab-bytecode/" + name.replace("/", ".")
        try:
            with open(path, "rb") as file:
                known, code = marshal.loads(file.read())
            if known == source:
                return code
        except OSError:
            pass
        code = _compile(source, name, *more, **options)
        try:
            with open(f"{path}.{os.getpid()}", "wb") as file:
                marshal.dump((source, code), file)
            os.rename(file.name, path)
        except OSError:
            pass
        return code

    if "INVOCATION_ID" not in os.environ:
        builtins.compile = compile_once

_cache_bytecode()
"""


def install_bytecode_cache(root: Path) -> None:
    """Give the Python of the host with this root folder the cache."""
    (root / "var/cache/lab-bytecode").mkdir(exist_ok=True)
    # The programs run with -I -S, so without sitecustomize. This module is the first that they import.
    for module in root.glob("usr/lib/python3.*/__future__.py"):
        module.write_text(module.read_text().removesuffix(HOOK) + HOOK)

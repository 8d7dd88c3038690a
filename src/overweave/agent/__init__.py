"""What measures and repairs on a host, as root. Each module with a ``main(*arguments)`` is a program.

It runs on Python 3.8 and later with the standard library alone, and imports nothing of Overweave but itself,
always as ``from .module import name``. `remote/agent.py` sends a program with the modules that it imports.
A host starts it for every run, so it avoids modules that are slow to load: typing, dataclasses, re, json.
"""

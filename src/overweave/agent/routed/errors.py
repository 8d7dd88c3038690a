"""The current errors of a routed network's agent, by the part of the agent that reported them.

Any thread may report. The thread that keeps the data path writes them into the state file, where `doctor` and
the monitor read them.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from overweave.agent.model.record_json import load_json_text

if TYPE_CHECKING:
    from collections.abc import Callable

RUN_FOLDER = "/run/overweave-routed"
AGENT_STATE_FILE = f"{RUN_FOLDER}/state.json"
MAX_MESSAGE_LENGTH = 500
NFT_CRASH = "signal 11"
NFT_CRASH_CAUSE = "nft before 1.1.2 crashes if a later nft, as in a container, has made a set on the host"
NFT_CRASH_FIX = "upgrade the host's nftables, or stop that container and delete its table"

_lock = threading.Lock()
_errors: dict[str, str] = {}
_listeners: list[Callable[[], None]] = []


def report_error(part: str, message: str) -> None:
    """Store the current error of a component (``part``) of the agent, and log it unless it is a repeat. The
    message is shown without the component's name, so it has to say what fails."""
    message = message[:MAX_MESSAGE_LENGTH]
    with _lock:
        if _errors.get(part) == message:
            return
        _errors[part] = message
    print(message, flush=True)
    _notify_listeners()


def clear_error(part: str) -> None:
    """Forget the error of an agent component that works again. This is cheap if it has none."""
    with _lock:
        if _errors.pop(part, None) is None:
            return
    _notify_listeners()


def get_current_errors() -> dict[str, str]:
    """Return the last error of each agent component that has not recovered."""
    with _lock:
        return dict(_errors)


def on_errors_changed(listener: Callable[[], None]) -> None:
    """Register ``listener`` to be called whenever the agent's current errors change, in the thread that
    changed them."""
    _listeners.append(listener)


def explain_nft_crash(message: str) -> str:
    """Add the usual cause and its remedy to a message that ends with a crash of nft."""
    return f"{message} ({NFT_CRASH_CAUSE}: {NFT_CRASH_FIX})" if message.endswith(NFT_CRASH) else message


def parse_errors(state: str | bytes) -> dict[str, str]:
    """Return each component's error from the JSON of the agent's state file. A file that is invalid, or from
    an older agent, gives none."""
    try:
        return {
            part: str(message)[:MAX_MESSAGE_LENGTH]
            for part, message in load_json_text(state)["errors"].items()
        }
    except (ValueError, TypeError, LookupError, AttributeError):
        return {}


def read_errors() -> dict[str, str]:
    """Read the errors of this host's agent from another process. A host without an agent has none."""
    try:
        with open(AGENT_STATE_FILE, "rb") as file:
            return parse_errors(file.read())
    except OSError:
        return {}


def _notify_listeners() -> None:
    for listener in _listeners:
        listener()

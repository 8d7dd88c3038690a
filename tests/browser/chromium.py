"""A real browser without a window: Debian's Chromium, which `scripts/test` installs."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from selenium.webdriver import Chrome, ChromeOptions, ChromeService

FLAGS = (
    "--headless=new",
    # As root, Chromium does not start with its sandbox.
    *(["--no-sandbox"] if os.geteuid() == 0 else []),
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--force-color-profile=srgb",
)


@contextmanager
def start_chromium(folder: Path, size: str = "1440,1000", *extra_flags: str) -> Iterator[Chrome]:
    """Start a browser that has its own profile in ``folder`` and logs its console and network.

    Programs are given by path, because Selenium would otherwise look for them on the network.
    """
    options = ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for flag in (*FLAGS, f"--window-size={size}", f"--user-data-dir={folder / 'profile'}", *extra_flags):
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
    browser = Chrome(options=options, service=ChromeService(shutil.which("chromedriver")))
    try:
        yield browser
    finally:
        browser.quit()


def read_console_log(browser: Chrome) -> list[str]:
    """Return the page's console messages since the last call, errors included."""
    return [entry["message"] for entry in browser.get_log("browser")]


def read_requested_urls(browser: Chrome) -> list[str]:
    """Return the URLs that pages requested since the last call."""
    messages = (json.loads(entry["message"])["message"] for entry in browser.get_log("performance"))
    return [m["params"]["request"]["url"] for m in messages if m["method"] == "Network.requestWillBeSent"]

"""Makes docs/proof.png: `python -m tests.browser.picture FILE [PAGE]`; without a page, of an example."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from selenium.webdriver.common.by import By
from tests.browser.chromium import start_chromium
from tests.unit.cli.report.fleets import REPORT_TIME, make_two_fault_proof

from overweave.cli.report.proof.html import render_proof_page

if __name__ == "__main__":
    with (
        tempfile.TemporaryDirectory() as folder,
        start_chromium(Path(folder), "1240,1400", "--hide-scrollbars") as browser,
    ):
        page = Path(folder) / "page.html"
        page.write_text(render_proof_page(make_two_fault_proof(), REPORT_TIME), encoding="utf-8")
        browser.get((Path(sys.argv[2]).resolve() if len(sys.argv) > 2 else page).as_uri())
        browser.find_element(By.CSS_SELECTOR, "[data-from='13'][data-to='18']").click()
        browser.save_screenshot(sys.argv[1])

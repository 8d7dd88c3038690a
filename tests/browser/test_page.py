"""A proof's HTML page in a real browser: its content, its controls, and that it makes no requests."""

from __future__ import annotations

import re
from collections import Counter
from itertools import count

import pytest
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import Select, WebDriverWait
from tests.browser.chromium import read_console_log, read_requested_urls, start_chromium
from tests.golden.large_fleet import LargeFleet
from tests.unit.cli.report.checks import (
    make_all_broken_verdict,
    make_broken_verdict,
    make_healthy_verdict,
    make_hostile_verdict,
)
from tests.unit.cli.report.fleets import (
    HOSTILE_STRINGS,
    LEAK_MESSAGE,
    LEAKED_TRAFFIC,
    REPORT_TIME,
    make_egress_proof,
    make_encrypted_proof,
    make_fleet_proof,
    make_hostile_proof,
    make_proof_without_perl,
    make_two_fault_proof,
)

from overweave.cli.report.check import check_page
from overweave.cli.report.proof.html import render_proof_page

PAGE_NUMBERS = count()


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with start_chromium(tmp_path_factory.mktemp("chromium")) as started:
        started.get("about:blank")
        yield started


@pytest.fixture
def page(browser, tmp_path):
    """Yield a function that opens a proof's page. Any console message or further request fails the test."""
    opened = []

    def settle():
        assert read_console_log(browser) == []
        assert read_requested_urls(browser) == opened
        opened.clear()

    def show(result):
        settle()
        path = write_page(result, tmp_path)
        opened.append(path)
        browser.get(path)
        return Page(browser)

    read_console_log(browser), read_requested_urls(browser)
    browser.set_window_size(1440, 1000)
    yield show
    settle()


def write_page(result, folder):
    """Write an HTML string, or a proof's page, to a new file and return its URL."""
    path = folder / f"{next(PAGE_NUMBERS)}.html"
    path.write_text(
        result if isinstance(result, str) else render_proof_page(result, REPORT_TIME), encoding="utf-8"
    )
    return path.as_uri()


class Page:
    def __init__(self, browser):
        self.browser = browser

    def one(self, selector):
        return self.browser.find_element(By.CSS_SELECTOR, selector)

    def text(self, selector):
        return self.one(selector).text

    def script(self, code, *given):
        return self.browser.execute_script(f"return {code}", *given)

    def cells(self):
        """Return the status of each visible cell, by pair."""
        labels = self.script(
            "[...document.querySelectorAll('#grid td.cell')].filter((cell) => cell.offsetParent)"
            ".map((cell) => cell.getAttribute('aria-label'))"
        )
        return dict(label.split(": ", 1) for label in labels)

    def kinds(self):
        return Counter(self.cells().values())

    def cell(self, source, target):
        return self.one(f"[data-from='{int(source[4:]) - 1}'][data-to='{int(target[4:]) - 1}']")

    def legend(self):
        """Return the legend's counts, by label."""
        words = [
            entry.text.split("\n") for entry in self.browser.find_elements(By.CSS_SELECTOR, ".legend > span")
        ]
        entries = [" ".join(entry).split() for entry in words]
        return {
            " ".join(w for w in entry[:-1] if len(w) > 1): int(entry[-1])
            for entry in entries
            if entry[-1].isdigit()
        }

    def choose(self, plane):
        self.one(f"input[value={plane}] + span").click()

    def headings(self):
        return [h.text for h in self.browser.find_elements(By.CSS_SELECTOR, "#grid tbody th") if h.text]


TWO_FAULTS = {"ok": 549, "slow": 1, "underlay fails": 48, "overlay alone fails": 2}


def test_grid_shows_status_of_every_directed_pair(page):
    shown = page(make_two_fault_proof())
    assert shown.browser.title == "NOT proven: overweave"
    assert shown.text("#headline") == "550 of 600 directed pairs green on overweave"
    assert shown.kinds() == TWO_FAULTS
    assert shown.legend() == TWO_FAULTS
    assert shown.cells()["host14 to host19"] == "overlay alone fails"
    assert shown.cell("host3", "host22").text == "~"
    assert shown.cell("host1", "host7").text == "U"
    assert len(shown.browser.find_elements(By.CSS_SELECTOR, "#grid td.self")) == 25
    assert shown.text("#shown") == ""


def test_small_fleet_shows_round_trip_times_in_cells(page):
    shown = page(make_fleet_proof(3))
    assert shown.text("#verdict") == "PROVEN"
    assert shown.kinds() == {"ok": 6}
    assert shown.cell("host1", "host2").text.split("\n") == ["0.21 ms", "0.11 ms"]
    assert shown.browser.find_elements(By.CSS_SELECTOR, ".cause") == []


def test_grid_filters_by_overlay_or_underlay(page):
    shown = page(make_two_fault_proof())
    shown.choose("overlay")
    assert shown.kinds() == {"ok": 549, "slow": 1, "fails": 50}
    shown.choose("underlay")
    assert shown.kinds() == {"ok": 552, "fails": 48}
    shown.choose("both")
    assert shown.kinds() == TWO_FAULTS


def test_grid_filters_by_check(page):
    shown = page(make_two_fault_proof())
    check = Select(shown.one("#check"))
    assert [option.text for option in check.options] == [
        *("all", "dns", "icmp", "udp", "connect", "tcp", "mtu", "vxlan", "udp-4789", "tcp-7946", "udp-7946")
    ]
    check.select_by_visible_text("mtu")
    assert shown.kinds() == {"ok": 550, "overlay alone fails": 50}
    check.select_by_visible_text("tcp")
    assert shown.kinds() == {"ok": 550, "fails": 50}
    check.select_by_visible_text("udp-4789")
    assert shown.kinds() == {"ok": 552, "underlay fails, overlay passes": 48}
    check.select_by_visible_text("dns")
    assert shown.kinds() == {"ok": 600}


def test_grid_filters_by_partial_host_name_and_failing_pairs(page):
    shown = page(make_two_fault_proof())
    shown.one("#host").send_keys("OST7")
    assert shown.kinds() == {"underlay fails": 48}
    assert shown.text("#shown") == "48 of 600 pairs"
    shown.one("#host").clear()
    shown.one("#host").send_keys("host19")
    assert shown.kinds() == {"ok": 44, "underlay fails": 2, "overlay alone fails": 2}
    shown.one("#failing").click()
    assert shown.kinds() == {"underlay fails": 2, "overlay alone fails": 2}
    assert shown.headings() == ["host7", "host14", "host19"]
    shown.one("#host").clear()
    shown.one("#host").send_keys("nobody")
    assert shown.kinds() == {}
    shown.one("#everything").click()
    assert shown.kinds() == TWO_FAULTS


def test_diagnosis_links_issues_and_filters_grid_to_affected_pairs(page):
    shown = page(make_two_fault_proof())
    first, second = shown.browser.find_elements(By.CSS_SELECTOR, ".cause")
    assert "no VXLAN frame gets in or out" in first.text
    assert [a.get_attribute("href") for a in first.find_elements(By.TAG_NAME, "a")] == [
        "https://github.com/moby/moby/issues/29979",
        "https://github.com/moby/moby/issues/33416",
    ]
    button = second.find_element(By.TAG_NAME, "button")
    button.click()
    assert shown.cells() == dict.fromkeys(("host14 to host19", "host19 to host14"), "overlay alone fails")
    assert button.get_attribute("aria-pressed") == "true"
    button.click()
    assert shown.kinds() == TWO_FAULTS


def test_details_panel_shows_hovered_host_pair_until_a_grid_cell_is_clicked(page):
    shown = page(make_two_fault_proof())
    hover = "arguments[0].dispatchEvent(new MouseEvent('mouseover', {bubbles: true}))"
    shown.script(hover, shown.cell("host1", "host2"))
    assert shown.text("#details h2") == "host1 → host2"
    shown.cell("host14", "host19").click()
    details = shown.text("#details")
    assert details.startswith("host14 → host19\noverlay alone fails: tcp, mtu\n")
    assert "tcp RED 1048576 bytes did not come back" in details
    assert "udp-4789 ok arrived" in details
    assert "small packets pass, full-size ones don't" in details
    shown.script(hover, shown.cell("host1", "host2"))
    assert shown.text("#details h2") == "host14 → host19"
    assert [h.text for h in shown.browser.find_elements(By.CSS_SELECTOR, "th.lit")] == ["host2", "host1"]
    shown.one("#details button").click()
    assert shown.text("#details h2") == "host19 → host14"
    shown.one("body").send_keys(Keys.ESCAPE)
    assert shown.text("#details h2") == "No pair chosen"


def test_grid_supports_keyboard_navigation(page):
    shown = page(make_two_fault_proof())
    focus = "document.activeElement.getAttribute('aria-label')"
    assert shown.script("document.querySelectorAll('#grid [tabindex=\"0\"]').length") == 1
    shown.one("#grid [tabindex='0']").send_keys(Keys.ARROW_RIGHT)
    assert shown.script(focus) == "host1 to host3: ok"
    assert shown.text("#details h2") == "host1 → host3"
    shown.browser.switch_to.active_element.send_keys(Keys.ARROW_DOWN, Keys.ARROW_DOWN)
    assert shown.script(focus) == "host4 to host3: ok", "past the diagonal"
    shown.browser.switch_to.active_element.send_keys(Keys.END)
    assert shown.script(focus) == "host4 to host25: ok"
    shown.browser.switch_to.active_element.send_keys(Keys.ARROW_RIGHT, Keys.ENTER, Keys.HOME)
    assert shown.script(focus) == "host4 to host1: ok"
    assert shown.text("#details h2") == "host4 → host25", "it is kept"
    assert shown.script("document.querySelectorAll('#grid [tabindex=\"0\"]').length") == 1


def measure_luminance(shown, selector="body"):
    colour = shown.script("getComputedStyle(document.querySelector(arguments[0])).backgroundColor", selector)
    return sum(int(part) for part in colour.strip("rgb()").split(",")[:3])


def test_theme_follows_system_unless_overridden(page):
    shown = page(make_fleet_proof(3))
    button = shown.one("#theme")

    def system(scheme):
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        shown.browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    system("dark")
    assert measure_luminance(shown) < 100
    system("light")
    assert measure_luminance(shown) > 650
    button.click()
    assert button.text == "colours: light"
    button.click()
    assert (button.text, measure_luminance(shown) < 100) == ("colours: dark", True)
    button.click()
    assert (button.text, measure_luminance(shown) > 650) == ("colours: system", True)
    system("")


def test_failing_cells_are_hatched(page):
    shown = page(make_two_fault_proof())
    for cell in (shown.cell("host1", "host7"), shown.cell("host14", "host19")):
        assert "repeating-linear-gradient" in cell.value_of_css_property("background-image")
    assert "repeating" not in shown.cell("host1", "host2").value_of_css_property("background-image")


@pytest.mark.parametrize("width", [420, 800, 1440])
def test_page_fits_window_width_and_cells_keep_minimum_size(page, width):
    shown = page(make_two_fault_proof())
    shown.browser.set_window_size(width, 900)
    assert shown.script("document.documentElement.scrollWidth <= window.innerWidth")
    assert shown.cell("host1", "host2").size["width"] >= 13


def test_all_pairs_of_fifty_hosts_are_drawn(page):
    shown = page(make_fleet_proof(50))
    assert shown.kinds() == {"ok": 2450}
    assert "tcp on 1950 pairs, mtu on 1950 pairs" in shown.text("#more")
    shown.cell("host1", "host30").click()
    assert shown.text("#details table").split().count("tcp") == 0


def test_large_fleet_shows_worst_hosts_in_grid_and_totals_for_all(page):
    shown = page(LargeFleet(101, "swarm").proof())
    assert shown.text("#headline") == "9899 of 10100 directed pairs green on overweave"
    assert shown.text("#part").startswith("40 of 101 hosts, the worst first.")
    assert shown.text("#grid tbody th") == "host101"
    assert shown.kinds()["overlay alone fails"] == 1
    assert shown.text(".cause button") == "show 78 of its 200 pairs"


@pytest.mark.parametrize("word", HOSTILE_STRINGS)
def test_markup_from_hosts_is_rendered_as_text(page, word):
    """Hostile strings create no elements and run nothing: the page has the same elements as a harmless
    one."""

    def built(of):
        shown = page(make_hostile_proof(of))
        shown.script("document.querySelector('#grid td.cell').click()")
        assert shown.browser.title != "broken"
        return shown.script("[...document.querySelectorAll('*')].map((element) => element.tagName)")

    drawn = built(word)
    assert not {"IMG", "SVG", "IFRAME"} & set(drawn)
    if word:
        assert drawn == built("tame")


def test_failed_egress_is_shown_with_its_cause(page):
    shown = page(make_egress_proof())
    assert shown.text("#verdict") == "NOT PROVEN"
    assert "egress\n1 FAILED\n1 accepted, 1 unmeasured" in shown.text("#numbers")
    assert "can't reach db:5432" in shown.text("#causes")
    assert "host4 db:5432 unmeasured no Python" in shown.text("#more")


def render_check_page(verdict):
    return check_page.render_check_page(verdict, verdict.proof or make_fleet_proof(3, pairs=()), REPORT_TIME)


def test_check_page_shows_verdict_and_reasons_above_matrix(page):
    shown = page(render_check_page(make_broken_verdict()))
    assert shown.browser.title == "NOT healthy: overweave"
    assert (shown.text("#verdict"), shown.text("#headline")) == ("NOT HEALTHY", "1 probe failed, 1 error")
    assert shown.script("[...document.querySelectorAll('#checked :is(h2, h3)')].map((h) => h.innerText)") == [
        "Failures",
        "FAILED peers.reach to web (host2): 1 probe",
        "Findings",
        "ERROR forwarding.entries on host1",
        "WARNING kernel.arp on host[1-3]",
        "Accepted",
        "ACCEPTED names: legacy",
        "Proof: 6 of 6 directed pairs green on overweave",
    ]
    assert "last hop: it left eth0" in shown.text(".cause.failed")
    assert shown.kinds() == {"ok": 6}


def test_check_page_renders_when_healthy_truncated_or_lacking_connectivity_results(page):
    assert page(render_check_page(make_healthy_verdict())).text("#verdict.green") == "HEALTHY"
    assert "and 150 more; all are in --json" in page(render_check_page(make_all_broken_verdict(100))).text(
        "#checked"
    )
    shown = page(render_check_page(make_healthy_verdict(proof=None, findings=make_broken_verdict().findings)))
    assert shown.text("#checked > h2") == "Proof: it could not run"
    assert shown.cells() == {}


@pytest.mark.parametrize("word", HOSTILE_STRINGS[:3])
def test_markup_in_check_page_is_rendered_as_text(page, word):
    shown = page(render_check_page(make_hostile_verdict(word)))
    assert word in shown.text("#checked")
    assert shown.script("document.querySelectorAll('img, svg, #checked script').length") == 0


def test_page_hides_overlay_underlay_selector_without_underlay_results(page):
    result = make_fleet_proof(3)
    for pair in result.pairs:
        pair.underlay.clear()
    shown = page(result)
    assert not shown.one("#planes").is_displayed()
    assert shown.kinds() == {"ok": 6}
    assert shown.cell("host1", "host2").text == "0.21 ms"


def test_page_lists_checks_skipped_for_missing_python(page):
    shown = page(make_proof_without_perl())
    assert shown.text("#more").startswith(
        "Not checked\nudp, connect, isolation, and the underlay of these hosts: there is no Python on host2."
    )


def test_page_counts_cleartext_packets_and_names_sender(page):
    shown = page(make_encrypted_proof(host2=LEAKED_TRAFFIC))
    assert "in clear\n37 packets\n285 encrypted" in shown.text("#numbers")
    assert f"host2 37 5 {LEAK_MESSAGE}" in shown.text("#more")


@pytest.mark.parametrize("hosts", [0, 1, 2])
def test_page_renders_for_zero_to_two_hosts(page, hosts):
    shown = page(make_fleet_proof(hosts))
    assert sum(shown.kinds().values()) == hosts * (hosts - 1)
    assert shown.text("#headline").endswith("green on overweave")


INJECTED_SCRIPT = """
fetch("https://example.com/").catch((error) => { document.title = error.name; });
document.body.append(Object.assign(new Image(), {src: "https://example.com/x.png"}));
document.body.insertAdjacentHTML("beforeend", "<p id=p onclick='document.title = 1'>p</p>");
document.getElementById("p").click();
"""


def test_content_security_policy_blocks_injected_content(browser, tmp_path):
    browser.get(write_page(make_fleet_proof(3), tmp_path))
    read_console_log(browser)
    browser.execute_script(INJECTED_SCRIPT)
    violations = []

    def all_refused(_):
        violations.extend(line for line in read_console_log(browser) if "Content Security Policy" in line)
        return len(violations) >= 3

    WebDriverWait(browser, 10).until(all_refused)
    assert browser.title == "TypeError"
    assert sorted(re.findall(r"directive:? \W*([a-z]+-src)", "".join(violations))) == [
        *("default-src", "img-src", "script-src")
    ]
    read_requested_urls(browser)


COUNT_OVERLAPS_SCRIPT = """(() => {
  const boxes = [...document.querySelectorAll("#grid td.cell")].map((cell) =>
    [...cell.children].filter((part) => part.textContent).map((part) => part.getBoundingClientRect()));
  const meet = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
  return boxes.filter((parts) => parts.some((a, at) => parts.slice(at + 1).some((b) => meet(a, b)))).length;
})()"""


@pytest.mark.parametrize("width", [400, 900, 1280])
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_grid_cell_labels_do_not_overlap_and_narrow_window_hides_details_panel(page, browser, width, scheme):
    metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
    media = {"features": [{"name": "prefers-color-scheme", "value": scheme}]}
    browser.execute_cdp_cmd("Emulation.setEmulatedMedia", media)
    try:
        shown = page(make_fleet_proof(4, lambda a, b: {"red": ("tcp", "mtu")} if "host2" in (a, b) else None))
        assert shown.script("document.querySelectorAll('#grid .mark').length") == 12
        assert shown.script(COUNT_OVERLAPS_SCRIPT) == 0
        assert shown.script("document.documentElement.scrollWidth") <= width
        assert shown.one("#details").is_displayed() == (width > 900)
        shown.one("[data-from='1'][data-to='2']").click()
        assert shown.one("#details").is_displayed()
        shown.one("#details .close").click()
        assert shown.one("#details").is_displayed() == (width > 900)
    finally:
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
        browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": []})

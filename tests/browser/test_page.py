"""The page of a proof in a real browser: what it shows, how it is worked, and that it talks to nobody."""

from __future__ import annotations

import re
from collections import Counter
from itertools import count

import pytest
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import Select, WebDriverWait
from tests.browser.chromium import chromium, console, requests
from tests.golden.large_fleet import LargeFleet
from tests.unit.cli.report.checks import all_broken, broken, healthy, hostile_check
from tests.unit.cli.report.fleets import (
    AT,
    HOSTILE,
    LEAK,
    LEAKS,
    encrypted,
    fleet,
    hostile,
    two_faults,
    without_egress,
    without_perl,
)

from overweave.cli.report import check_page
from overweave.cli.report.html import html

NUMBERS = count()


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with chromium(tmp_path_factory.mktemp("chromium")) as started:
        started.get("about:blank")
        yield started


@pytest.fixture
def page(browser, tmp_path):
    """Opens a proof's page. Whatever a test does with it: no error, no warning, and no request."""
    opened = []

    def settle():
        assert console(browser) == []
        assert requests(browser) == opened
        opened.clear()

    def show(result):
        settle()
        path = written(result, tmp_path)
        opened.append(path)
        browser.get(path)
        return Page(browser)

    console(browser), requests(browser)
    browser.set_window_size(1440, 1000)
    yield show
    settle()


def written(result, folder):
    """Address of a new file with a page, or with that of a proof."""
    path = folder / f"{next(NUMBERS)}.html"
    path.write_text(result if isinstance(result, str) else html(result, AT), encoding="utf-8")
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
        """What the cells say of themselves that can be seen."""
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
        """Counts by word."""
        words = [
            one.text.split("\n") for one in self.browser.find_elements(By.CSS_SELECTOR, ".legend > span")
        ]
        told = [" ".join(one).split() for one in words]
        return {
            " ".join(w for w in one[:-1] if len(w) > 1): int(one[-1]) for one in told if one[-1].isdigit()
        }

    def choose(self, plane):
        self.one(f"input[value={plane}] + span").click()

    def headings(self):
        return [h.text for h in self.browser.find_elements(By.CSS_SELECTOR, "#grid tbody th") if h.text]


TWO_FAULTS = {"ok": 549, "slow": 1, "underlay fails": 48, "overlay alone fails": 2}


def test_every_directed_pair_has_a_cell_with_its_kind(page):
    shown = page(two_faults())
    assert shown.browser.title == "NOT proven: overweave"
    assert shown.text("#headline") == "550 of 600 directed pairs green on overweave"
    assert shown.kinds() == TWO_FAULTS
    assert shown.legend() == TWO_FAULTS
    assert shown.cells()["host14 to host19"] == "overlay alone fails"
    assert shown.cell("host3", "host22").text == "~"
    assert shown.cell("host1", "host7").text == "U"
    assert len(shown.browser.find_elements(By.CSS_SELECTOR, "#grid td.self")) == 25
    assert shown.text("#shown") == ""


def test_three_green_hosts_have_their_round_trips_written_out(page):
    shown = page(fleet(3))
    assert shown.text("#verdict") == "PROVEN"
    assert shown.kinds() == {"ok": 6}
    assert shown.cell("host1", "host2").text.split("\n") == ["0.21 ms", "0.11 ms"]
    assert shown.browser.find_elements(By.CSS_SELECTOR, ".cause") == []


def test_the_planes_are_looked_at_one_by_one(page):
    shown = page(two_faults())
    shown.choose("overlay")
    assert shown.kinds() == {"ok": 549, "slow": 1, "fails": 50}
    shown.choose("underlay")
    assert shown.kinds() == {"ok": 552, "fails": 48}
    shown.choose("both")
    assert shown.kinds() == TWO_FAULTS


def test_checks_are_looked_at_one_by_one(page):
    shown = page(two_faults())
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


def test_hosts_are_found_by_a_part_of_their_name_and_failing_pairs_by_a_tick(page):
    shown = page(two_faults())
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


def test_a_diagnosis_shows_its_pairs_and_its_issues(page):
    shown = page(two_faults())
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


def test_details_follow_the_mouse_until_one_is_kept(page):
    shown = page(two_faults())
    hover = "arguments[0].dispatchEvent(new MouseEvent('mouseover', {bubbles: true}))"
    shown.script(hover, shown.cell("host1", "host2"))
    assert shown.text("#details h2") == "host1 → host2"
    shown.cell("host14", "host19").click()
    told = shown.text("#details")
    assert told.startswith("host14 → host19\noverlay alone fails: tcp, mtu\n")
    assert "tcp RED 1048576 bytes did not come back" in told
    assert "udp-4789 ok arrived" in told
    assert "small packets pass, full-size ones don't" in told
    shown.script(hover, shown.cell("host1", "host2"))
    assert shown.text("#details h2") == "host14 → host19"
    assert [h.text for h in shown.browser.find_elements(By.CSS_SELECTOR, "th.lit")] == ["host2", "host1"]
    shown.one("#details button").click()
    assert shown.text("#details h2") == "host19 → host14"
    shown.one("body").send_keys(Keys.ESCAPE)
    assert shown.text("#details h2") == "No pair chosen"


def test_the_grid_is_worked_by_keys_alone(page):
    shown = page(two_faults())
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


def luminance(shown, selector="body"):
    colour = shown.script("getComputedStyle(document.querySelector(arguments[0])).backgroundColor", selector)
    return sum(int(part) for part in colour.strip("rgb()").split(",")[:3])


def test_dark_and_light_as_the_system_has_it_or_as_it_is_asked_for(page):
    shown = page(fleet(3))
    button = shown.one("#theme")

    def system(scheme):
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        shown.browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    system("dark")
    assert luminance(shown) < 100
    system("light")
    assert luminance(shown) > 650
    button.click()
    assert button.text == "colours: light"
    button.click()
    assert (button.text, luminance(shown) < 100) == ("colours: dark", True)
    button.click()
    assert (button.text, luminance(shown) > 650) == ("colours: system", True)
    system("")


def test_what_fails_is_told_without_colours_too(page):
    shown = page(two_faults())
    for cell in (shown.cell("host1", "host7"), shown.cell("host14", "host19")):
        assert "repeating-linear-gradient" in cell.value_of_css_property("background-image")
    assert "repeating" not in shown.cell("host1", "host2").value_of_css_property("background-image")


@pytest.mark.parametrize("width", [420, 800, 1440])
def test_the_page_fits_its_window_and_the_grid_scrolls_by_itself(page, width):
    shown = page(two_faults())
    shown.browser.set_window_size(width, 900)
    assert shown.script("document.documentElement.scrollWidth <= window.innerWidth")
    assert shown.cell("host1", "host2").size["width"] >= 13


def test_all_pairs_of_fifty_hosts_are_drawn(page):
    shown = page(fleet(50))
    assert shown.kinds() == {"ok": 2450}
    assert "tcp on 1950 pairs, mtu on 1950 pairs" in shown.text("#more")
    shown.cell("host1", "host30").click()
    assert shown.text("#details table").split().count("tcp") == 0


def test_a_large_fleet_has_its_worst_hosts_in_the_grid_and_figures_of_all(page):
    shown = page(LargeFleet(101, "swarm").proof())
    assert shown.text("#headline") == "9899 of 10100 directed pairs green on overweave"
    assert shown.text("#part").startswith("40 of 101 hosts, the worst first.")
    assert shown.text("#grid tbody th") == "host101"
    assert shown.kinds()["overlay alone fails"] == 1
    assert shown.text(".cause button") == "show 78 of its 200 pairs"


@pytest.mark.parametrize("word", HOSTILE)
def test_words_of_hosts_are_words(page, word):
    """They make no element of their own and run nothing: both pages are built alike."""

    def built(of):
        shown = page(hostile(of))
        shown.script("document.querySelector('#grid td.cell').click()")
        assert shown.browser.title != "broken"
        return shown.script("[...document.querySelectorAll('*')].map((element) => element.tagName)")

    drawn = built(word)
    assert not {"IMG", "SVG", "IFRAME"} & set(drawn)
    if word:
        assert drawn == built("tame")


def test_failed_egress_is_shown_with_its_cause(page):
    shown = page(without_egress())
    assert shown.text("#verdict") == "NOT PROVEN"
    assert "egress\n1 FAILED\n1 accepted, 1 unmeasured" in shown.text("#numbers")
    assert "can't reach db:5432" in shown.text("#causes")
    assert "host4 db:5432 unmeasured no Python" in shown.text("#more")


def of_check(verdict):
    return check_page.page(verdict, verdict.proof or fleet(3, pairs=()), AT)


def test_a_check_has_its_verdict_and_its_reasons_above_the_matrix(page):
    shown = page(of_check(broken()))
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


def test_a_healthy_check_a_large_one_and_one_without_a_proof(page):
    assert page(of_check(healthy())).text("#verdict.green") == "HEALTHY"
    assert "and 150 more; all are in --json" in page(of_check(all_broken(100))).text("#checked")
    shown = page(of_check(healthy(proof=None, findings=broken().findings)))
    assert shown.text("#checked > h2") == "Proof: it could not run"
    assert shown.cells() == {}


@pytest.mark.parametrize("word", HOSTILE[:3])
def test_markup_in_a_check_is_text(page, word):
    shown = page(of_check(hostile_check(word)))
    assert word in shown.text("#checked")
    assert shown.script("document.querySelectorAll('img, svg, #checked script').length") == 0


def test_a_proof_without_an_underlay_has_one_plane(page):
    result = fleet(3)
    for pair in result.pairs:
        pair.underlay.clear()
    shown = page(result)
    assert not shown.one("#planes").is_displayed()
    assert shown.kinds() == {"ok": 6}
    assert shown.cell("host1", "host2").text == "0.21 ms"


def test_what_can_not_be_checked_without_perl_is_named(page):
    shown = page(without_perl())
    assert shown.text("#more").startswith(
        "Not checked\nudp, connect, isolation, and the underlay of these hosts: there is no Python on host2."
    )


def test_packets_in_clear_are_counted_and_the_host_that_sent_them_is_named(page):
    shown = page(encrypted(host2=LEAK))
    assert "in clear\n37 packets\n285 encrypted" in shown.text("#numbers")
    assert f"host2 37 5 {LEAKS}" in shown.text("#more")


@pytest.mark.parametrize("hosts", [0, 1, 2])
def test_hardly_any_hosts_make_a_page_too(page, hosts):
    shown = page(fleet(hosts))
    assert sum(shown.kinds().values()) == hosts * (hosts - 1)
    assert shown.text("#headline").endswith("green on overweave")


INTRUDER = """
fetch("https://example.com/").catch((error) => { document.title = error.name; });
document.body.append(Object.assign(new Image(), {src: "https://example.com/x.png"}));
document.body.insertAdjacentHTML("beforeend", "<p id=p onclick='document.title = 1'>p</p>");
document.getElementById("p").click();
"""


def test_the_policy_of_the_page_stops_what_got_in_all_the_same(browser, tmp_path):
    browser.get(written(fleet(3), tmp_path))
    console(browser)
    browser.execute_script(INTRUDER)
    said = []

    def all_refused(_):
        said.extend(line for line in console(browser) if "Content Security Policy" in line)
        return len(said) >= 3

    WebDriverWait(browser, 10).until(all_refused)
    assert browser.title == "TypeError"
    assert sorted(re.findall(r"directive:? \W*([a-z]+-src)", "".join(said))) == [
        *("default-src", "img-src", "script-src")
    ]
    requests(browser)


OVERLAPS = """(() => {
  const boxes = [...document.querySelectorAll("#grid td.cell")].map((cell) =>
    [...cell.children].filter((part) => part.textContent).map((part) => part.getBoundingClientRect()));
  const meet = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
  return boxes.filter((parts) => parts.some((a, at) => parts.slice(at + 1).some((b) => meet(a, b)))).length;
})()"""


@pytest.mark.parametrize("width", [400, 900, 1280])
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_nothing_lies_on_the_matrix_or_on_a_number(page, browser, width, scheme):
    metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
    media = {"features": [{"name": "prefers-color-scheme", "value": scheme}]}
    browser.execute_cdp_cmd("Emulation.setEmulatedMedia", media)
    try:
        shown = page(fleet(4, lambda a, b: {"red": ("tcp", "mtu")} if "host2" in (a, b) else None))
        assert shown.script("document.querySelectorAll('#grid .mark').length") == 12
        assert shown.script(OVERLAPS) == 0
        assert shown.script("document.documentElement.scrollWidth") <= width
        assert shown.one("#details").is_displayed() == (width > 900)
        shown.one("[data-from='1'][data-to='2']").click()
        assert shown.one("#details").is_displayed()
        shown.one("#details .close").click()
        assert shown.one("#details").is_displayed() == (width > 900)
    finally:
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
        browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": []})

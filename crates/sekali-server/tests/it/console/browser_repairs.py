"""Repairs in Chromium: browser_repairs.py URL FOLDER TOKEN HOOK TEST."""

import json
import sys
import urllib.error
import urllib.request
from datetime import datetime, timedelta

from browser_support import URL, chromium, find, inspect, log_in, navigate, press, set_screen, texts, until, visit
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import Select

TOKEN, HOOK, TEST = sys.argv[3:6]
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def post(url, body):
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    with OPENER.open(urllib.request.Request(url, json.dumps(body).encode(), headers)) as answer:
        answer.read()


def send(name, **fields):
    post(HOOK, {"id": name, "type": "paid", "entity": name, "version": 1, **fields})


def dismiss(name):
    post(f"{URL}/api/v1/events/{name}/dismiss", {"why": "a colleague"})


def has(browser, selector, words):
    return any(words in text for text in texts(browser, selector))


def wait_for(browser, selector, words):
    until(browser, lambda: has(browser, selector, words))


def wait_for_results(browser, result, count):
    def is_there():
        visit(browser, f"/events?result={result}&limit=500")
        return len(texts(browser, "[data-seq]")) == count

    until(browser, is_there)


def key(browser, name):
    ActionChains(browser).send_keys(name).perform()


def wait_for_panel(browser, event_id):
    until(browser, lambda: texts(browser, "#panel > :not([aria-busy]) h1 .about") == [event_id])


def a_replay_asks_before_it_repeats_a_ledger_or_a_handler(browser):
    for name in "abc":
        send(name, plan="small")
    wait_for_results(browser, "done", 3)

    visit(browser, "/replays?source=shop")
    assert not browser.find_elements(By.CSS_SELECTOR, ".effects :checked")
    find(browser, "[name='effect:message app']").click()
    inspect(browser, "replay-choice")
    find(browser, "#why").send_keys("the handler was wrong")
    press(browser, "Replay")
    assert has(browser, "main li", "message app, for 3 events") and not has(browser, "main li", "ledger")
    inspect(browser, "replay-question")

    press(browser, "Run them again")
    wait_for(browser, "[role=status]", "3 changed, 0 unchanged, 0 failed")
    wait_for(browser, "[role=status] .good", "finished")
    inspect(browser, "replay-outcome")


def support_finds_what_a_customer_paid_and_reads_no_body(browser):
    navigate(browser, lambda: find(browser, "#search").send_keys("Ann <ann@example.test> \n"))
    assert texts(browser, "[data-label=Amount]") == ["19.90 EUR", "5.00 USD"]
    assert texts(browser, "[data-label=Refunded]") == ["2.50 EUR", ""]
    inspect(browser, "support-search")

    visit(browser, "/events/1?body")
    assert "5.00 USD" in browser.page_source and "ann@" not in browser.page_source
    assert has(browser, "#body", "--bodies")
    inspect(browser, "support-event")


def kept_requests_are_admitted_at_once_and_the_others_are_owed(browser):
    visit(browser, "/refusals")
    assert texts(browser, "#kept [data-label=Event]") == ["paidp5", "paidp4", "paidp3"]
    wait_for(browser, "#lost", "refused 5 deliveries with a wrong signature")
    inspect(browser, "refusals-kept")
    press(browser, "Admit all")
    assert has(browser, "h1", "Admitted 3 requests")

    visit(browser, "/refusals")
    assert texts(browser, "[data-label='Since then']") == [f"stored as #{seq}" for seq in (3, 2, 1)] + ["not seen again"] * 2
    assert has(browser, "#verdict.bad", "refused 2 deliveries")
    press(browser, "Mark as settled")
    assert not has(browser, "#verdict", "refused")

    visit(browser, "/events/1")
    assert has(browser, ".timeline", "Answered 401") and has(browser, ".timeline", "admitted by ada")
    assert "202" not in texts(browser, "[data-label='HTTP status']")
    inspect(browser, "refusals-admitted")


def a_variant_shows_a_hidden_difference_and_asks_before_it_repeats(browser):
    send("a", plan="small", email="ann@example.test")
    try:
        send("a", plan="large\u200e", email="bob@example.test")
    except urllib.error.HTTPError as error:
        assert error.code == 409
    wait_for_results(browser, "done", 1)

    set_screen(browser, 390)
    visit(browser, "/events/1?body")
    assert texts(browser, ".differences [data-label=Path]") == ["/plan", "/email"]
    assert texts(browser, ".differences [data-label=Variant]")[1] == '"•••"'
    label = "return getComputedStyle(document.querySelector('.differences td:nth-child(2)'), '::before').content"
    assert "Original" in browser.execute_script(label)
    assert json.loads(texts(browser, "#variants .json")[0])["plan"] == "large\u200e"
    browser.execute_script("document.querySelector('#variants').scrollIntoView()")
    inspect(browser, "variant-narrow")

    find(browser, "#variants [name='effect:ledger']").click()
    press(browser, "Accept as a separate event")
    assert has(browser, "main li", "ledger")
    find(browser, "#why-confirmed").send_keys("a second purchase")
    press(browser, "Run them again")
    visit(browser, "/audit")
    assert "a second purchase" in browser.page_source


def failures_follow_a_colleague_or_say_that_they_are_out_of_date(browser):
    for number in range(54):
        send(f"f{number}")
    wait_for_results(browser, "failed", 54)

    # Older rows move onto the first page, and those are no new events.
    visit(browser, "/events?result=failed&utm_source=mail")
    key(browser, "j")
    wait_for_panel(browser, "f53")
    for name in ["f53", "f52", "f51"]:
        dismiss(name)
    until(browser, lambda: texts(browser, "#events .status")[:4] == ["dismissed", "changed", "changed", "failed"])
    assert texts(browser, "#new-events") == ["This list is out of date. Refresh"]
    assert has(browser, "#panel #result", "dismissed")
    inspect(browser, "list-out-of-date")

    visit(browser, "/entities")
    dismiss("f50")
    wait_for(browser, "#outdated", "may be out of date")

    # A group stays on its page when its sample is gone.
    visit(browser, "/failures")
    navigate(browser, browser.find_element(By.LINK_TEXT, "50 events").click)
    dismiss("f49")
    dismiss("f0")
    wait_for(browser, "#failures h2", "48 events")
    find(browser, "#failures summary").click()
    find(browser, "[id^=why-dismiss]").send_keys("junk")
    inspect(browser, "failures-dismiss")
    press(browser, "Dismiss 48")
    assert has(browser, "main", "No effect, handler or destination has a failed event")


def the_keyboard_crosses_pages_in_both_directions(browser):
    for number in range(7):
        send(f"e{number}", plan="small")
    wait_for_results(browser, "done", 7)

    visit(browser, "/events")
    Select(find(browser, "#menu-since")).select_by_visible_text("last hour")
    until(browser, lambda: "since=1h" in browser.current_url)
    key(browser, "j")
    wait_for_panel(browser, "e6")

    visit(browser, "/events?limit=2")
    for name, numbers in [("j", range(6, -1, -1)), ("k", range(1, 7))]:
        for number in numbers:
            key(browser, name)
            wait_for_panel(browser, f"e{number}")
    key(browser, Keys.ESCAPE)

    # A shared link's event is no longer on the first page.
    visit(browser, "/audit")
    visit(browser, "/events?limit=2#event-3")
    wait_for_panel(browser, "e2")
    key(browser, "j")
    wait_for_panel(browser, "e1")
    inspect(browser, "list-older-page")

    visit(browser, "/events?id=e3+")
    assert texts(browser, "[data-seq]") == ["e3"]


def a_destinations_page_follows_its_recovery(browser):
    post(f"{URL}/api/v1/destinations/app/pause", {})
    for name in "ab":
        send(name, plan="small")
    visit(browser, "/destinations/app")
    wait_for(browser, "#messages [aria-current]", "Waiting 2")
    assert has(browser, "#destination", "Resume")
    inspect(browser, "destination-paused")

    post(f"{URL}/api/v1/destinations/app/resume", {})
    wait_for(browser, "#messages", "Waiting 0")
    assert texts(browser, "#messages [aria-current]") == ["Delivered"]
    wait_for(browser, "#destination", "Pause")


def a_charts_tooltips_have_the_time_zone_of_its_axis(browser):
    send("a", plan="small")
    browser.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "Asia/Jakarta"})
    visit(browser, "/")
    script = "const one = document.querySelector('.chart title'); return one && [one.dataset.at, one.textContent]"
    at, words = until(browser, lambda: browser.execute_script(script))
    local = datetime.fromisoformat(at) + timedelta(hours=7)
    assert words.startswith(local.strftime("%H:%M, ")), (at, words)


def variants_and_kept_requests_are_paged_in_both_directions(browser):
    def follow(words):
        navigate(browser, browser.find_element(By.LINK_TEXT, words).click)

    for path, rows, what, counts in [("/variants", "#open-variants", "variants", (100, 3)), ("/refusals", "#kept", "kept requests", (50, 3))]:
        visit(browser, path)
        first = texts(browser, f"{rows} [data-label=Event]")
        follow(f"Older {what}")
        second = texts(browser, f"{rows} [data-label=Event]")
        assert (len(first), len(second)) == counts and len({*first, *second}) == sum(counts), (first, second)
        follow("Previous page")
        assert texts(browser, f"{rows} [data-label=Event]") == first


with chromium() as started:
    log_in(started, TOKEN)
    globals()[TEST](started)

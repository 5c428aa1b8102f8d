"""Goes through the console as a person would, with Chromium: browser.py URL FOLDER OPERATOR VIEWER."""

import sys

from browser_support import chromium, find, inspect, log_in, navigate, press, set_screen, texts, until, visit
from selenium.webdriver.common.by import By

OPERATOR, VIEWER = sys.argv[3], sys.argv[4]
PAGES = ["/", "/events", "/events/1?body", "/events/2?body", "/variants", "/entities", "/entities?source=orders", "/entity?source=orders&id=o-1", "/destinations", "/replays?source=orders", "/sources", "/audit", "/refusals", "/search?q=o-1", "/failures", "/customer?source=stripe&id=cus_1", "/search?q=buyer@example.test", "/events?result=failed", "/events/4"]


def look(browser, path, name):
    visit(browser, path)
    inspect(browser, name)


def find_payment(browser):
    """Goes from an address to her payment and its handlers, without a click."""
    visit(browser, "/")
    navigate(browser, lambda: browser.find_element(By.ID, "search").send_keys("Buyer@example.test\n"))
    row = browser.find_element(By.XPATH, "//tr[contains(., 'evt_paid')]").text
    assert all(part in row for part in ["done", "19.90 EUR", "ran count"]), row


def explore_markup(browser):
    """Shows a sender's markup in each place that the script fills: the list, the panel and the body."""
    visit(browser, "/events")
    find(browser, "summary").click()
    find(browser, "#field-id").send_keys("markup")
    until(browser, lambda: texts(browser, "[data-seq]") == ["markup"])
    find(browser, "[data-seq]").click()
    until(browser, lambda: find(browser, "#panel [data-body]")).click()
    until(browser, lambda: find(browser, "#panel .json"))
    for place in ["#events", "#panel #outcome", "#panel .json"]:
        assert "<img src=x" in texts(browser, place)[0], place
    inspect(browser, "markup")


def main():
    with chromium() as browser:
        log_in(browser, VIEWER)
        visit(browser, "/events?status=dead_letter")
        assert "fails" in browser.page_source, (browser.current_url, browser.page_source)
        assert not browser.find_elements(By.XPATH, "//button[normalize-space()='Retry 1']"), "a viewer may redrive"
        press(browser, "Log out")
        log_in(browser, OPERATOR)
        for number, path in enumerate(PAGES):
            look(browser, path, f"{number}-wide")
        find_payment(browser)
        explore_markup(browser)
        set_screen(browser, 390)
        find_payment(browser)
        for number, path in enumerate(PAGES):
            look(browser, path, f"{number}-narrow")
        visit(browser, "/events?status=dead_letter")
        browser.find_element(By.ID, "why").send_keys("the table is back")
        press(browser, "Retry 1")
        until(browser, lambda: "1 changed, 0 unchanged, 0 failed" in browser.page_source)
        visit(browser, "/events/1?body")
        press(browser, "Accept as a separate event")
        visit(browser, "/audit")
        for word in ["events.redrive", "the table is back", "variant.accept"]:
            assert word in browser.page_source, f"{word} is not in the record"


main()

"""Explores the console of `sekali demo --keep` in Chromium: browser_demo.py URL FOLDER TOKEN TEST."""

import json
import sys
import urllib.request

from browser_support import URL, chromium, find, inspect, log_in, navigate, press, set_screen, texts, until, visit
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import Select

TOKEN, TEST = sys.argv[3], sys.argv[4]
# No new events are added to these lists.
BAKERY = "/customer?source=stripe&id=cus_bakery"
RESEARCH = "/events?source=research"
PAID_BY_BAKERY = "/events?type=invoice.paid&key=cus_bakery"


def api(path):
    request = urllib.request.Request(f"{URL}/api/v1{path}", headers={"Authorization": f"Bearer {TOKEN}"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
        return json.load(answer)


def audited(action):
    return sum(entry["action"] == action for entry in api("/audit"))


def value(browser, expression):
    return browser.execute_script(f"return {expression}")


def choose(browser, name, words):
    Select(find(browser, f"#menu-{name}")).select_by_visible_text(words)


def key(browser, name):
    ActionChains(browser).send_keys(name).perform()


def listed(browser):
    return texts(browser, "main [data-seq]")


def listed_types(browser):
    return set(texts(browser, "main [data-label=Event] .name"))


def wait_for_address(browser, path):
    until(browser, lambda: browser.current_url == URL + path)


def wait_for_panel(browser, event_id):
    until(browser, lambda: texts(browser, "#panel > :not([aria-busy]) h1 .about") == [event_id])
    assert texts(browser, "main td [aria-current]") == [event_id]


def open_first(browser):
    first = listed(browser)[0]
    key(browser, "j")
    wait_for_panel(browser, first)


def filters_apply_at_once_and_stay_in_the_url(browser):
    visit(browser, "/events")
    page = value(browser, "performance.timeOrigin")
    assert not find(browser, "#filters button").is_displayed()

    choose(browser, "type", "customer.subscription.updated")
    choose(browser, "result", "late")
    choose(browser, "since", "last hour")
    late = "/events?result=late&type=customer.subscription.updated&since=1h"
    wait_for_address(browser, late)
    assert texts(browser, "#events .status") == ["late"] * 4

    # What is typed replaces the menu's choice, and keeps the focus.
    find(browser, "#filters summary").click()
    find(browser, "#field-type").send_keys("research.*")
    wait_for_address(browser, "/events?result=late&since=1h&type=research.*")
    assert all(name.startswith("research.") for name in listed_types(browser)) and listed(browser)
    assert value(browser, "document.activeElement.id") == "field-type"
    assert Select(find(browser, "#menu-type")).first_selected_option.text == "as below"

    # A search in bodies is audited, so it waits for Enter.
    find(browser, "#field-text").send_keys("gdp")
    assert audited("events.search") == 0
    key(browser, Keys.ENTER)
    wait_for_address(browser, "/events?result=late&since=1h&type=research.*&text=gdp")
    assert audited("events.search") == 1
    assert value(browser, "performance.timeOrigin") == page, "the page was loaded again"

    navigate(browser, browser.back)
    assert find(browser, "#field-type").get_attribute("value") == "research.*"
    assert find(browser, "#field-text").get_attribute("value") == ""
    choose(browser, "type", "customer.subscription.updated")
    wait_for_address(browser, late)
    navigate(browser, browser.refresh)
    assert Select(find(browser, "#menu-since")).first_selected_option.text == "last hour"
    assert len(listed(browser)) == 4

    visit(browser, "/entities")
    Select(find(browser, "#source")).select_by_visible_text("research")
    wait_for_address(browser, "/entities?source=research")
    assert texts(browser, "caption") == ["Recently changed", "By type and id"]
    visit(browser, "/audit")
    Select(find(browser, "#action")).select_by_visible_text("Viewed an event's body")
    wait_for_address(browser, "/audit?action=event.look")


def everything_works_without_javascript(browser):
    visit(browser, "/events")
    choose(browser, "type", "invoice.payment_failed")
    choose(browser, "since", "last hour")
    press(browser, "Show")
    assert listed_types(browser) == {"invoice.payment_failed"}

    navigate(browser, find(browser, "[data-seq]").click)
    assert "went into the mirror" in find(browser, "main").text
    navigate(browser, browser.find_element(By.LINK_TEXT, "Show body").click)
    assert "amount_due" in find(browser, ".json").text
    find(browser, ".json details details > summary").click()
    assert "amount_due" not in find(browser, ".json").text
    assert audited("event.look") == 1


def an_event_opens_beside_its_list_and_keys_move_on(browser):
    visit(browser, RESEARCH)
    page, ids = value(browser, "performance.timeOrigin"), listed(browser)
    row = browser.find_elements(By.CSS_SELECTOR, "main tbody tr")[30]
    browser.execute_script("arguments[0].scrollIntoView({ block: 'center' })", row)
    place = value(browser, "scrollY")
    assert place > 0

    row.find_element(By.CSS_SELECTOR, ".status").click()
    wait_for_panel(browser, ids[30])
    for name, index in [("j", 31), (Keys.DOWN, 32), ("k", 31), (Keys.UP, 30), ("jj", 32)]:
        key(browser, name)
        wait_for_panel(browser, ids[index])
    key(browser, Keys.ESCAPE)
    assert not texts(browser, "#panel")
    assert value(browser, "document.activeElement.textContent") == ids[32]
    assert [value(browser, "scrollY"), value(browser, "performance.timeOrigin")] == [place, page]
    assert browser.current_url == URL + RESEARCH

    # The keyboard opens it again, and it is still open after a visit to another page.
    key(browser, Keys.ENTER)
    wait_for_panel(browser, ids[32])
    navigate(browser, find(browser, "#panel a[href^='/entity']").click)
    browser.back()
    wait_for_panel(browser, ids[32])

    # After the last event comes the first one of the next page.
    navigate(browser, lambda: key(browser, "j" * (len(ids) - 32)))
    older = listed(browser)
    assert not set(older) & set(ids)
    wait_for_panel(browser, older[0])

    visit(browser, BAKERY)
    open_first(browser)
    key(browser, "/")
    key(browser, "jk")
    assert find(browser, "#search").get_attribute("value") == "jk", "typing is no shortcut"
    wait_for_panel(browser, listed(browser)[0])


def a_link_to_an_event_survives_the_login_and_back_leads_to_the_list(browser):
    visit(browser, BAKERY)
    open_first(browser)
    link, ids = browser.current_url, listed(browser)
    key(browser, Keys.ESCAPE)
    press(browser, "Log out")
    navigate(browser, lambda: browser.get(link))
    find(browser, "#token").send_keys(TOKEN)
    press(browser, "Log in")
    wait_for_panel(browser, ids[0])

    # An entity's page also links to one event from each of its columns.
    visit(browser, "/entity?source=stripe&type=subscription&id=sub_bakery")
    open_first(browser)
    key(browser, "j")
    wait_for_panel(browser, listed(browser)[1])

    # A filter leaves the event open.
    visit(browser, "/events?key=sub_bakery&result=late")
    open_first(browser)
    late = listed(browser)[0]
    choose(browser, "result", "all")
    until(browser, lambda: len(listed(browser)) == 3)
    wait_for_panel(browser, late)

    set_screen(browser, 390)
    visit(browser, RESEARCH)
    ids = listed(browser)
    # Escape goes back too, which takes a while in a busy browser.
    browser.execute_script("const back = history.back.bind(history); history.back = () => setTimeout(back, 300)")
    for leave in [browser.back, lambda: key(browser, Keys.ESCAPE)]:
        browser.execute_script("scrollTo(0, 0); document.activeElement.blur()")
        key(browser, "j" * 9)
        wait_for_panel(browser, ids[8])
        leave()
        wait_for_address(browser, RESEARCH)
        until(browser, lambda: not texts(browser, "#panel"))
        until(browser, lambda: 0 < value(browser, "document.activeElement.getBoundingClientRect().top") < 800)
        assert value(browser, "document.activeElement.textContent") == ids[8]


def a_retry_beside_the_list_turns_the_verdict_green(browser):
    visit(browser, "/events?result=failed")
    page = value(browser, "performance.timeOrigin")
    assert texts(browser, "#verdict strong, [data-count='/failures']") == ["1", "1 problem"]
    assert texts(browser, "main .status, main button.primary:not([hidden])") == ["Retry 1", "failed"]

    open_first(browser)
    find(browser, "#panel #retry .primary").click()
    until(browser, lambda: texts(browser, "#panel #result .status") == ["done"])
    until(browser, lambda: texts(browser, "main .status")[0] == "done")
    until(browser, lambda: texts(browser, "#verdict strong, [data-count='/failures']") == ["0", "All is well"])
    key(browser, Keys.ESCAPE)
    until(browser, lambda: "No event matches" in find(browser, "main").text)
    assert value(browser, "performance.timeOrigin") == page


def an_event_begins_with_its_rows_and_folds_its_audited_body(browser):
    visit(browser, PAID_BY_BAKERY)
    open_first(browser)
    navigate(browser, browser.find_element(By.LINK_TEXT, "Own page").click)
    page = value(browser, "performance.timeOrigin")

    text = find(browser, "main").text
    parts = ["applied add_credits", "accounts", "cus_bakery", "Show body", "Timeline", "Stored status", "sha256:"]
    places = [text.index(part) for part in parts]
    assert places == sorted(places), text
    assert text.splitlines()[-1].startswith("sha256:")
    assert "amount_due" not in browser.page_source
    assert audited("event.look") == 0

    browser.find_element(By.LINK_TEXT, "Show body").click()
    body = until(browser, lambda: find(browser, ".json"))
    assert '\n      "amount_due": 4900,\n' in body.get_attribute("textContent")
    find(browser, ".json details details > summary").click()
    assert "amount_due" not in body.text and "invoice.paid" in body.text
    assert json.loads(body.get_attribute("textContent"))["data"]["object"]["customer"] == "cus_bakery"
    assert audited("event.look") == 1
    assert value(browser, "performance.timeOrigin") == page


def no_page_is_blank_and_the_chart_fits(browser):
    assert texts(browser, "[aria-label=Period] [aria-current]") == ["10 min"]
    assert texts(browser, ".chart svg a")
    visit(browser, "/?period=week")
    assert texts(browser, "[aria-label=Period] [aria-current]") == ["1 week"]

    for tab in ["Events", "Failures", "Entities", "Setup"]:
        navigate(browser, browser.find_element(By.XPATH, f"//header/nav/a[starts-with(., '{tab}')]").click)
        assert texts(browser, "main td a, main .card a"), f"{tab} has nothing to open"

    visit(browser, "/entities")
    assert texts(browser, "caption")[0] == "Recently changed"
    assert texts(browser, "[data-label=Source]")[0] == "stripe", "the research documents have changed earlier"
    visit(browser, "/failures")
    assert texts(browser, "main nav a") == ["Failures 1", "Refused 12", "Variants 0"]
    events, failures, entities, _ = map(int, texts(browser, "header .count"))
    assert events >= 467 and failures == 1 and entities >= 90


# Notes for each request whether the tab was hidden. Also counts the seconds in which it was.
WATCH_REQUESTS = """
window.asked = [];
window.hiddenSeconds = 0;
const original = fetch;
window.fetch = (...all) => (asked.push(document.hidden), original(...all));
setInterval(() => document.hidden && localStorage.setItem("hidden", ++hiddenSeconds), 1000);
"""


def new_events_appear_unless_the_list_is_read_or_hidden(browser):
    visit(browser, "/events")
    page, first = value(browser, "performance.timeOrigin"), listed(browser)[0]
    count = texts(browser, "header [data-count='/events']")
    until(browser, lambda: listed(browser)[0] != first)
    until(browser, lambda: texts(browser, "header [data-count='/events']") != count)

    key(browser, "j")
    until(browser, lambda: texts(browser, "#panel h1"))
    ids = listed(browser)
    until(browser, lambda: "new event" in find(browser, "#new-events").text)
    assert listed(browser) == ids
    key(browser, Keys.ESCAPE)
    until(browser, lambda: listed(browser) != ids and not find(browser, "#new-events").is_displayed())

    browser.execute_script(WATCH_REQUESTS)
    until(browser, lambda: value(browser, "asked.length"))
    tab = browser.current_window_handle
    browser.switch_to.new_window("tab")
    visit(browser, "/failures")
    # In this time, a visible list would have asked twice.
    until(browser, lambda: value(browser, "Number(localStorage.hidden) >= 6"))
    browser.close()
    browser.switch_to.window(tab)
    ids = listed(browser)
    until(browser, lambda: listed(browser) != ids)
    assert not any(value(browser, "asked")), "a hidden tab has asked"
    assert value(browser, "performance.timeOrigin") == page


def pages_fit_wide_and_narrow_in_light_and_dark(browser):
    pages = {"overview": "/", "entities": "/entities", "customer": BAKERY, "events": PAID_BY_BAKERY}
    for width in [1280, 390]:
        for scheme in ["light", "dark"]:
            set_screen(browser, width, scheme)
            for name, path in pages.items():
                visit(browser, path)
                inspect(browser, f"demo-{name}-{width}-{scheme}")

            open_first(browser)
            find(browser, "#panel [data-body]").click()
            until(browser, lambda: find(browser, "#panel .json"))
            inspect(browser, f"demo-panel-{width}-{scheme}")


with chromium(has_scripts="without_javascript" not in TEST) as started:
    log_in(started, TOKEN)
    globals()[TEST](started)

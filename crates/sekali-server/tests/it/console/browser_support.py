"""Drives Chromium for the scripts beside this one, whose first two arguments are the console's URL and a folder."""

import contextlib
import os
import pathlib
import shutil
import sys

import axe_core_python
from selenium import webdriver
from selenium.common.exceptions import WebDriverException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import WebDriverWait

URL, FOLDER = sys.argv[1], pathlib.Path(sys.argv[2])
AXE = (pathlib.Path(axe_core_python.__file__).parent / "axe.min.js").read_text()
# It only detects a hang.
PATIENCE_SECONDS = 120
QUIET = ["--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"]

# Lists what does not fit: the page, its tabs or the panel are too wide, or a type or an id is on
# two lines.
MISFITS = """
const wide = [...document.querySelectorAll("html, header nav, #panel")].filter((e) => e.scrollWidth > e.clientWidth);
const hasTwoLines = (one) => one.offsetHeight > 2.5 * parseFloat(getComputedStyle(one).fontSize);
const broken = [...document.querySelectorAll(".id, .name, .status")].filter(hasTwoLines);
return [...wide, ...broken].map((one) => one.outerHTML.slice(0, 80));
"""


def program(name, package):
    return shutil.which(name) or sys.exit(f"{name} is missing; install {package}")


@contextlib.contextmanager
def chromium(has_scripts=True):
    """Starts a browser. Its own console has to stay silent, which also shows that no page breaks the policy."""
    options = webdriver.ChromeOptions()
    for argument in ["--headless=new", "--disable-dev-shm-usage", "--window-size=1280,900", *QUIET]:
        options.add_argument(argument)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")
    if not has_scripts:
        options.add_experimental_option("prefs", {"profile.managed_default_content_settings.javascript": 2})
    options.binary_location = program("chromium", "chromium")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})

    browser = webdriver.Chrome(options=options, service=Service(program("chromedriver", "chromium-driver")))
    browser.set_script_timeout(PATIENCE_SECONDS)
    try:
        yield browser
        said = [line for line in browser.get_log("browser") if line["level"] in ("SEVERE", "WARNING")]
        assert not said, said
    finally:
        browser.quit()


def until(browser, condition):
    """Waits until a function returns something true. Between two pages there is none that could be asked."""
    wait = WebDriverWait(browser, PATIENCE_SECONDS, poll_frequency=0.05, ignored_exceptions=[WebDriverException])
    return wait.until(lambda _: condition())


def navigate(browser, action):
    """Runs an action, and waits for the page that follows."""
    loaded = "return document.readyState === 'complete' && performance.timeOrigin"
    before = browser.execute_script(loaded)
    action()
    until(browser, lambda: browser.execute_script(loaded) not in (False, before))


def visit(browser, path):
    navigate(browser, lambda: browser.get(URL + path))


def press(browser, text):
    navigate(browser, browser.find_element(By.XPATH, f"//button[normalize-space()='{text}']").click)


def log_in(browser, token):
    visit(browser, "/login")
    browser.find_element(By.ID, "token").send_keys(token)
    press(browser, "Log in")
    assert "Overview" in browser.title, browser.page_source


def find(browser, selector):
    return browser.find_element(By.CSS_SELECTOR, selector)


def texts(browser, selector):
    """Reads the text of all matching elements in one step, so that no refresh comes in between."""
    script = "return [...document.querySelectorAll(arguments[0])].map((one) => one.textContent.trim())"
    return browser.execute_script(script, selector)


def set_screen(browser, width, scheme="light"):
    metrics = {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
    features = [
        {"name": "prefers-color-scheme", "value": scheme},
        # The contrast of a colour cannot be checked while it fades.
        {"name": "prefers-reduced-motion", "value": "reduce"},
    ]
    browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})


def inspect(browser, name):
    """Takes a screenshot, and checks the page for a sender's markup, for misfits and with axe-core's rules."""
    path = browser.current_url
    assert browser.title != "run", f"{path} ran what was sent"
    assert not browser.find_elements(By.CSS_SELECTOR, "body img"), f"{path} has markup that was sent"

    FOLDER.mkdir(parents=True, exist_ok=True)
    browser.save_screenshot(str(FOLDER / f"{name}.png"))
    assert not browser.execute_script(MISFITS), f"{path}: {browser.execute_script(MISFITS)}"

    browser.execute_script(AXE)
    found = browser.execute_async_script("axe.run().then(arguments[arguments.length - 1])")
    serious = [rule for rule in found["violations"] if rule["impact"] in ("serious", "critical")]
    told = [(rule["id"], [node["html"][:200] for node in rule["nodes"][:3]]) for rule in serious]
    assert not told, f"{path}: {told}"

"""Drives a headless Chromium through the DevTools protocol, over a pair of pipes.

It opens only files and loopback addresses; all other names fail to resolve. To take screenshots:

    python tests/support/browser.py 'run.html#t=1.2' run.png [PAGE PNG ...] [--dark] [--size WxH]
"""

import argparse
import base64
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

CHROMIUM = shutil.which("chromium")
PATIENCE_S = 120
UNUSED_FEATURES = (
    *("MediaRouter", "OptimizationHints", "Translate", "NetworkTimeServiceQuerying"),
    *("WebUIOmniboxPopup", "WebUIOmniboxAimPopup"),  # pages that load even without a window
)
FLAGS = (
    "--headless",
    "--remote-debugging-pipe",
    "--no-sandbox",  # unavailable to root and in most containers; only our own pages are opened
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-breakpad",
    "--disable-component-update",
    "--disable-default-apps",
    "--disable-domain-reliability",
    "--disable-extensions",
    f"--disable-features={','.join(UNUSED_FEATURES)}",
    "--disable-sync",
    "--no-first-run",
    "--no-pings",
    "--no-proxy-server",
    "--password-store=basic",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
)
SHIFT = 8
FRAME = "new Promise(done => requestAnimationFrame(() => setTimeout(done)))"


class Browser:
    """One tab. ``errors`` collects console errors; ``requests`` the URLs since ``open``."""

    def __init__(self):
        self.errors, self.requests = [], []
        self._profile = tempfile.TemporaryDirectory(prefix="chromium-", ignore_cleanup_errors=True)
        home = self._profile.name
        self._log = Path(home, "stderr")
        with self._log.open("wb") as log:
            # Chromium reads commands from descriptor 3 and replies on descriptor 4.
            shell = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >&2', "sh"]
            self._process = subprocess.Popen(
                [*shell, CHROMIUM, *FLAGS, f"--user-data-dir={home}", "about:blank"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env={
                    "PATH": os.environ["PATH"],
                    "HOME": home,
                    "TMPDIR": home,
                    "DBUS_SESSION_BUS_ADDRESS": "disabled:",
                    "DBUS_SYSTEM_BUS_ADDRESS": "disabled:",
                },
                start_new_session=True,
            )
        self._buffer, self._calls, self._loads, self._session = b"", 0, 0, {}
        try:
            target = self.call("Target.createTarget", url="about:blank")
            self._session = self.call("Target.attachToTarget", flatten=True, **target)
            for domain in ("Page", "Runtime", "Log", "Network"):
                self.call(f"{domain}.enable")
            self.emulate()
        except BaseException:
            self.close()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.communicate()
        self._profile.cleanup()

    def call(self, method, **params):
        """Send a DevTools command and return its result."""
        self._calls += 1
        command = {"id": self._calls, "method": method, "params": params, **self._session}
        self._process.stdin.write(json.dumps(command).encode() + b"\0")
        self._process.stdin.flush()
        deadline = time.monotonic() + PATIENCE_S
        while (message := self._receive(deadline)).get("id") != self._calls:
            pass  # an event, which _receive has noted
        assert "error" not in message, f"{method}: {message['error']}"
        return message["result"]

    def _receive(self, deadline):
        pipe = self._process.stdout.fileno()
        while b"\0" not in self._buffer:
            is_ready = select.select([pipe], [], [], max(0, deadline - time.monotonic()))[0]
            data = is_ready and os.read(pipe, 1 << 20)
            assert data, f"Chromium does not answer:\n{self._log.read_text()[-2000:]}"
            self._buffer += data
        text, _, self._buffer = self._buffer.partition(b"\0")
        message = json.loads(text)
        params = message.get("params")
        match message.get("method"):
            case "Page.loadEventFired":
                self._loads += 1
            case "Network.requestWillBeSent":
                self.requests.append(params["request"]["url"])
            case "Runtime.exceptionThrown":
                self.errors.append(_exception(params))
            case "Runtime.consoleAPICalled" if params["type"] in ("error", "assert", "warning"):
                self.errors.append(str(params["args"]))
            case "Log.entryAdded" if params["entry"]["level"] == "error":
                self.errors.append(f"{params['entry']['text']} {params['entry'].get('url', '')}")
        return message

    def emulate(self, width=1400, height=900, *, dark=False, scale=1):
        """Set the window's size and the system's colour scheme."""
        size = {"width": width, "height": height, "deviceScaleFactor": scale}
        self.call("Emulation.setDeviceMetricsOverride", mobile=False, **size)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.call("Emulation.setEmulatedMedia", features=[scheme])

    def open(self, page, fragment=""):
        """Load a file or a loopback URL, and wait for its first frame."""
        url = str(page)
        if "://" not in url:
            url = Path(page).resolve(strict=True).as_uri()
        elif urlsplit(url).hostname not in ("127.0.0.1", "localhost"):
            raise ValueError(f"{url} is neither a file nor a loopback address")
        self.leave()  # a change of fragment alone would not load the page again
        self.requests.clear()
        self._navigate(f"{url}#{fragment.lstrip('#')}" if fragment else url)
        self.evaluate(FRAME)

    def leave(self):
        """Close the page, so that it stops drawing and polling."""
        if self.evaluate("location.href") != "about:blank":
            self._navigate("about:blank")

    def _navigate(self, url):
        loads, deadline = self._loads, time.monotonic() + PATIENCE_S
        result = self.call("Page.navigate", url=url)
        assert "errorText" not in result, f"{url}: {result['errorText']}"
        while self._loads == loads:
            self._receive(deadline)

    def evaluate(self, script):
        """The value of a JavaScript expression; a promise is awaited."""
        result = self.call(
            "Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True
        )
        assert "exceptionDetails" not in result, f"{_exception(result)}\nconsole: {self.errors}"
        return result["result"].get("value")

    def wait_for(self, script, seconds=60):
        """Wait until an expression is true; return its value."""
        deadline = time.monotonic() + seconds
        while not (value := self.evaluate(script)):
            assert time.monotonic() < deadline, f"never true: {script}\n{self.text('body')}"
            self.evaluate("new Promise(done => setTimeout(done, 50))")
        return value

    def text(self, selector):
        """The visible text of all matching elements, one after the other."""
        found = f"[...document.querySelectorAll({json.dumps(selector)})]"
        return "\n".join(self.evaluate(f"{found}.map(each => each.innerText ?? each.textContent)"))

    def click(self, selector, across=0.5):
        """Click an element with the mouse, at this share of its width."""
        element = f"document.querySelector({json.dumps(selector)})"
        self.evaluate(f"{element}.scrollIntoView({{block: 'nearest'}})")
        box = self.evaluate(f"{element}.getBoundingClientRect().toJSON()")
        x, y = box["x"] + box["width"] * across, box["y"] + box["height"] / 2
        for kind in ("mousePressed", "mouseReleased"):
            self.mouse(kind, x, y, button="left", clickCount=1)

    def mouse(self, kind, x, y, **more):
        self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, **more)
        self.evaluate(FRAME)

    def press(self, key, *, shift=False):
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, modifiers=SHIFT * shift)
        self.evaluate(FRAME)

    def screenshot(self, path):
        Path(path).write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))


def _exception(result):
    details = result["exceptionDetails"]
    return details.get("exception", {}).get("description", details["text"])


def main():
    parser = argparse.ArgumentParser(description="Take screenshots of local pages.")
    parser.add_argument("pairs", nargs="+", metavar="PAGE PNG")
    parser.add_argument("--dark", action="store_true")
    parser.add_argument("--size", default="1400x900")
    parser.add_argument("--scale", type=float, default=1, help="pixels per CSS pixel")
    parser.add_argument("--wait-for", default="true", help="a JavaScript condition")
    given = parser.parse_args()
    if CHROMIUM is None:
        parser.error("Chromium is missing: run `make browser`")
    if len(given.pairs) % 2:
        parser.error("name a PNG file after each page")
    with Browser() as browser:
        browser.emulate(*map(int, given.size.split("x")), dark=given.dark, scale=given.scale)
        for page, png in zip(given.pairs[::2], given.pairs[1::2], strict=True):
            browser.open(*page.split("#", 1))
            browser.wait_for(given.wait_for)
            browser.screenshot(png)
    sys.exit("\n".join(browser.errors) or 0)


if __name__ == "__main__":
    main()

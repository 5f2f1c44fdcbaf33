"""Controls a headless Chromium through its DevTools pipe, for tests of HTML pages.

`python -m tests.support.browser PAGE PICTURE` saves a screenshot. A URL fragment (`#...`) selects
the time within a replay.
"""

from __future__ import annotations

import base64
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Any

#: Pixels of the window.
SIZE = (1200, 960)

#: The browser must open only our pages and make no other requests.
FLAGS = [
    "--headless=new",
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--remote-debugging-pipe",
]
if hasattr(os, "geteuid") and os.geteuid() == 0:
    FLAGS.append("--no-sandbox")  # without it, it does not start as root

CHROMIUM = shutil.which("chromium")


class Browser:
    """One page in a browser.

    Attributes:

        errors: The page's uncaught JavaScript exceptions.
    """

    def __init__(self, commands: IO[bytes], answers: IO[bytes]) -> None:
        self._commands, self._answers = commands, answers
        self._buffer = b""
        self._count = 0
        self._session = ""
        self.errors: list[str] = []
        target = self.send("Target.createTarget", url="about:blank")["targetId"]
        attached = self.send("Target.attachToTarget", targetId=target, flatten=True)
        self._session = attached["sessionId"]
        self.send("Runtime.enable")
        self.send("Page.enable")
        width, height = SIZE
        self.send(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )

    def send(self, method: str, **params: Any) -> dict[str, Any]:
        """Send a command and return its result."""
        self._count += 1
        message = {"id": self._count, "method": method, "params": params}
        if self._session:
            message["sessionId"] = self._session
        self._commands.write(json.dumps(message).encode() + b"\0")
        self._commands.flush()
        while (answer := self._next()).get("id") != self._count:
            if answer.get("method") == "Runtime.exceptionThrown":
                self.errors.append(json.dumps(answer["params"]["exceptionDetails"]))
        assert "error" not in answer, answer["error"]
        result: dict[str, Any] = answer["result"]
        return result

    def _next(self) -> dict[str, Any]:
        while b"\0" not in self._buffer:
            data = os.read(self._answers.fileno(), 1 << 20)
            assert data, "the browser has ended"
            self._buffer += data
        message, _, self._buffer = self._buffer.partition(b"\0")
        answer: dict[str, Any] = json.loads(message)
        return answer

    def open(self, address: str) -> None:
        """Open a page and wait until it has loaded."""
        self.send("Page.navigate", url="about:blank")
        self.send("Page.navigate", url=address)
        self.ask("new Promise(done => document.readyState === 'complete' ? done() : onload = done)")

    def ask(self, expression: str) -> Any:
        """Evaluate a JavaScript expression in the page, awaiting the result if it is a promise."""
        result = self.send(
            "Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True
        )
        assert "exceptionDetails" not in result, result["exceptionDetails"]
        return result["result"].get("value")

    def press(self, key: str) -> None:
        """Press a key."""
        text = {"text": key} if len(key) == 1 else {}
        self.send("Input.dispatchKeyEvent", type="keyDown", key=key, **text)
        self.send("Input.dispatchKeyEvent", type="keyUp", key=key)

    def picture(self) -> bytes:
        """Return a screenshot as PNG."""
        return base64.b64decode(self.send("Page.captureScreenshot", format="png")["data"])


@contextmanager
def browser() -> Iterator[Browser]:
    """Run a browser for the duration of the block."""
    assert CHROMIUM is not None
    commands, our_commands = os.pipe()
    our_answers, answers = os.pipe()
    with TemporaryDirectory() as profile:
        command = f"exec {CHROMIUM} {' '.join(FLAGS)} --user-data-dir={profile}"
        process = subprocess.Popen(
            ["bash", "-c", f"{command} 3<&{commands} 4>&{answers}"],
            pass_fds=(commands, answers),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        os.close(commands)
        os.close(answers)
        try:
            with os.fdopen(our_commands, "wb") as to, os.fdopen(our_answers, "rb") as back:
                yield Browser(to, back)
        finally:
            process.terminate()
            process.wait(20)


def main() -> None:
    """Save a screenshot of a page."""
    page, picture = sys.argv[1:]
    file, _, moment = page.partition("#")
    with browser() as made:
        made.open(f"{Path(file).resolve().as_uri()}#{moment}")
        Path(picture).write_bytes(made.picture())


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Runs the demo, and puts what it shows into the README and the manual. `make pictures` runs it.

It writes the pictures in docs/images, and the output in docs/start/demo.md.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from html import escape
from pathlib import Path

import dashboard

DEMO = Path(__file__).resolve().parent
DOCS = DEMO.parent / "docs"
# The README has room for one step of the demo.
STEP = "# 3."
COLOURS = {"#": "#79c0ff", "$": "#7ee787"}
FONT_SIZE, COLUMN, LINE, MARGIN = 14, 8.45, 19, 16


def draw(lines: list[str]) -> str:
    """Returns lines of a terminal as SVG, with the colours that the demo gives them there."""
    width = round(max(map(len, lines)) * COLUMN) + 2 * MARGIN
    height = len(lines) * LINE + 2 * MARGIN
    texts = "".join(
        f'<text x="{MARGIN}" y="{MARGIN + FONT_SIZE + row * LINE}" xml:space="preserve" '
        f'fill="{COLOURS.get(line[:1], "#e6edf3")}">{escape(line, quote=False)}</text>\n'
        for row, line in enumerate(lines)
    )
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" '
        f'font-family="Menlo, Consolas, DejaVu Sans Mono, monospace" font-size="{FONT_SIZE}">\n'
        f'<rect width="{width}" height="{height}" rx="8" fill="#161b22"/>\n{texts}</svg>\n'
    )


def photograph(browser: str, url: str, picture: Path) -> None:
    with tempfile.TemporaryDirectory() as profile:
        flags = ["--headless", "--disable-gpu", "--hide-scrollbars", "--no-first-run", f"--user-data-dir={profile}"]
        flags += ["--disable-background-networking", "--disable-component-update", "--disable-sync"]
        # Chromium's sandbox does not start for root.
        flags += ["--no-sandbox"] if os.geteuid() == 0 else []
        command = [browser, *flags, "--window-size=1100,1440", f"--screenshot={picture}", url]
        subprocess.run(command, check=True, capture_output=True, timeout=180)


def main() -> None:
    browser = shutil.which("chromium") or sys.exit("tenure: install chromium first")
    if not shutil.which("prometheus"):
        sys.exit("tenure: install prometheus first")
    net = os.environ.setdefault("DEMO_NET", "127.0.7")
    output = ""
    with (
        dashboard.scraping(net) as prometheus,
        subprocess.Popen([DEMO / "run.sh"], stdout=subprocess.PIPE, text=True) as demo,
    ):
        try:
            for line in demo.stdout or []:
                print(line, end="", flush=True)
                output += line
                if line.startswith("Ctrl-C"):
                    break
            report = re.search(r"The report is (file://.*)", output) or sys.exit("tenure: the demo has failed")
            photograph(browser, report[1], DOCS / "images/report.png")
            (DOCS / "images/dashboard.svg").write_text(dashboard.draw(prometheus), encoding="utf-8")
        finally:
            demo.terminate()

    steps = [part for part in re.split(r"\n(?=# )", output) if re.match(r"# \d", part)]
    transcript = "\n".join(steps).strip()
    step = next(part for part in steps if part.startswith(STEP))
    (DOCS / "images/demo.svg").write_text(draw(step.strip().splitlines()), encoding="utf-8")
    page = DOCS / "start/demo.md"
    before, begin, rest = page.read_text(encoding="utf-8").partition("<!-- demo: output -->\n")
    after = rest[rest.index("<!-- end -->") :]
    page.write_text(f"{before}{begin}```text\n{transcript}\n```\n{after}", encoding="utf-8")


if __name__ == "__main__":
    main()

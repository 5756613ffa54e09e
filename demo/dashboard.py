"""Draws the panels of deploy/grafana/tenure.json as SVG, with the answers of a real Prometheus.

The queries, legends, units and places are the dashboard's own. The style is not Grafana's.
"""

import json
import math
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from html import escape
from itertools import cycle
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

DASHBOARD = Path(__file__).resolve().parent.parent / "deploy/grafana/tenure.json"
# A dashboard's grid has 24 columns. These are the pixels of one cell.
COLUMN, ROW = 40, 22
COLOURS = ["#73bf69", "#f2cc0c", "#8ab8ff", "#ff780a", "#f2495c", "#b877d9"]
LEGENDS_MAX = 3
UNITS: dict[str, list[tuple[float, str]]] = {
    "short": [(1, ""), (1e3, " K"), (1e6, " M")],
    "s": [(1e-3, " ms"), (1, " s")],
    "reqps": [(1, "/s")],
    "percentunit": [(0.01, " %")],
    "bytes": [(1, " B"), (2**10, " KiB"), (2**20, " MiB"), (2**30, " GiB")],
    "Bps": [(1, " B/s"), (2**10, " KiB/s"), (2**20, " MiB/s")],
}


@dataclass
class Series:
    legend: str
    # Pairs of a time, from 0 at the left edge to 1 at the right one, and a value.
    points: list[tuple[float, float]]


@dataclass
class Prometheus:
    address: str
    started: float

    def series(self, target: dict[str, str], until: float) -> Iterator[Series]:
        """Runs one query of a panel for all jobs and all tenants."""
        expression = re.sub(r"\$(job|tenant)", ".*", target["expr"])
        query = urlencode({"query": expression, "start": self.started, "end": until, "step": 1})
        url = f"http://{self.address}/api/v1/query_range?{query}"
        with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
            results = json.load(response)["data"]["result"]
        for result in results:
            labels: dict[str, str] = result["metric"]
            legend = re.sub(r"{{(\w+)}}", lambda label: labels[label[1]], target["legendFormat"])
            points = [((at - self.started) / (until - self.started), float(value)) for at, value in result["values"]]
            yield Series(legend, [point for point in points if math.isfinite(point[1])])


@contextmanager
def scraping(net: str) -> Iterator[Prometheus]:
    """Runs a Prometheus that scrapes the demo's members every second."""
    members = [{"targets": [f"{net}.{number}:2381"], "labels": {"instance": f"m{number}"}} for number in (1, 2, 3)]
    job = {"job_name": "tenure", "scrape_interval": "1s", "static_configs": members}
    address = f"{net}.21:9091"
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "prometheus.yml")
        config.write_text(json.dumps({"scrape_configs": [job]}), encoding="utf-8")
        flags = [f"--config.file={config}", f"--storage.tsdb.path={directory}", f"--web.listen-address={address}"]
        with subprocess.Popen(["prometheus", "--log.level=error", *flags]) as server:
            try:
                yield Prometheus(address, time.time())
            finally:
                server.terminate()


def with_unit(value: float, unit: str) -> str:
    size, name = max((scale for scale in UNITS[unit] if scale[0] <= value), default=UNITS[unit][0])
    return f"{float(f'{value / size:.3g}'):g}{name}"


def text(x: int, y: int, words: str, attributes: str = "") -> str:
    return f'<text x="{x}" y="{y}" {attributes}>{escape(words)}</text>'


def chart(panel: dict[str, Any], all_series: list[Series]) -> Iterator[str]:
    width = panel["gridPos"]["w"] * COLUMN
    height = panel["gridPos"]["h"] * ROW
    left, right, top, bottom = 76, width - 12, 34, height - 56
    yield f'<rect x="3" y="3" width="{width - 6}" height="{height - 6}" rx="4" fill="#1c2128"/>'
    yield text(12, 21, panel["title"], 'font-size="14"')
    values = [value for series in all_series for _, value in series.points]
    if not values:
        yield text(width // 2, height // 2, "No data", 'text-anchor="middle"')
        return
    highest = max(values) or 1
    for y, label in (top, with_unit(highest, panel["fieldConfig"]["defaults"]["unit"])), (bottom, "0"):
        yield f'<path d="M{left} {y}H{right}" stroke="#444c56"/>'
        yield text(left - 6, y + 4, label, 'text-anchor="end"')
    for number, (series, colour) in enumerate(zip(all_series, cycle(COLOURS))):
        points = " ".join(
            f"{left + at * (right - left):.0f},{bottom - value / highest * (bottom - top):.0f}"
            for at, value in series.points
        )
        yield f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.5"/>'
        if number < LEGENDS_MAX:
            yield text(12, bottom + 19 + 13 * number, series.legend, f'fill="{colour}"')
    if len(all_series) > LEGENDS_MAX:
        yield text(right, height - 11, f"and {len(all_series) - LEGENDS_MAX} more", 'text-anchor="end"')


def draw(prometheus: Prometheus) -> str:
    """Returns the dashboard for the time since Prometheus has started."""
    panels = json.loads(DASHBOARD.read_text(encoding="utf-8"))["panels"]
    now = time.time()
    width = 24 * COLUMN
    height = max(panel["gridPos"]["y"] + panel["gridPos"]["h"] for panel in panels) * ROW
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" '
        'font-family="Helvetica, Arial, sans-serif" font-size="12" fill="#e6edf3">',
        f'<rect width="{width}" height="{height}" fill="#0d1117"/>',
    ]
    for panel in panels:
        place = panel["gridPos"]
        lines.append(f'<g transform="translate({place["x"] * COLUMN} {place["y"] * ROW})">')
        if panel["type"] == "row":
            lines.append(text(6, 17, panel["title"], 'font-size="15" font-weight="bold"'))
        else:
            lines += chart(panel, [series for target in panel["targets"] for series in prometheus.series(target, now)])
        lines.append("</g>")
    return "\n".join([*lines, "</svg>\n"])

#!/usr/bin/env python3
"""Renders the manual as a site: build.py DIRECTORY. `make docs` runs it.

mdBook needs a list of chapters and one folder of pages. So this script derives the list from the
manual's index, and copies the pages and what they link to. It fails if a link of the finished site
leads nowhere, or if a page would load anything from the network.
"""

import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
HOME = "README.md"
INDEX = "docs/README.md"
# Notes for readers of the code. They are no chapters, so a link to one shows it as plain text.
OFF_SITE = ("docs/etcd-behaviour.md",)
PICTURES = (".png", ".svg")
# The target of an inline link, or of a reference's definition.
LINK = re.compile(r"(?:(?<=\]\()|(?<=\]: ))(?![a-z]+:)([^\s()#`]+)(#[^\s)]*)?(?=\)|$)", re.MULTILINE)


def read(page: str) -> str:
    return (ROOT / page).read_text(encoding="utf-8")


def resolve(page: str, target: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), target))


def is_page(path: str) -> bool:
    return path.endswith(".md") and path not in OFF_SITE


def linked_pages(page: str, text: str, whole_only: bool = False) -> Iterator[str]:
    """Yields the pages that a text of `page` links to. `whole_only` skips links to a heading."""
    for target, heading in LINK.findall(text):
        path = resolve(page, target)
        if is_page(path) and not (whole_only and heading) and (ROOT / path).is_file():
            yield path


def entry(page: str) -> str:
    title = re.search(r"^# (.+)", read(page), re.MULTILINE)
    return f"[{title[1] if title else page}]({page})"


def chapters() -> tuple[list[str], str]:
    """Returns all pages, and mdBook's list of chapters.

    A section of the index is a part. A row that begins with a topic in place of a link is a group.
    Any other page that can be reached comes last.
    """
    pages = [HOME, INDEX]
    summary = ["# Summary\n", entry(HOME), entry(INDEX)]

    def add(page: str, indent: str) -> None:
        pages.append(page)
        summary.append(f"{indent}- {entry(page)}")

    index = read(INDEX)
    for line in index[index.index("\n## ") :].splitlines():
        if line.startswith("## "):
            summary.append(f"\n{line[1:]}\n")
        new = [page for page in dict.fromkeys(linked_pages(INDEX, line, whole_only=True)) if page not in pages]
        topic = re.match(r"\| ([^|\[]+) \|", line)
        if topic and new:
            summary.append(f"- [{topic[1][0].upper()}{topic[1][1:]}]()")
        for page in new:
            add(page, "  " if topic else "")

    listed = len(pages)
    # The list grows during this loop.
    for parent in pages:
        for page in linked_pages(parent, read(parent)):
            if page not in pages:
                summary += ["\n# More pages\n"] if len(pages) == listed else []
                add(page, "")
    return pages, "\n".join(summary) + "\n"


def write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


def copy_page(page: str, source: Path) -> None:
    """Copies a page with its pictures, and the code that it links to as text that browsers show."""

    def copy_target(link: re.Match[str]) -> str:
        path = resolve(page, link[1])
        if is_page(path) or not (ROOT / path).is_file():
            return link[0]
        if path.endswith(PICTURES):
            write(source / path, (ROOT / path).read_bytes())
            return link[0]
        # mdBook would take a name with ".md" in it for that of a page.
        write(source / f"{path.removesuffix('.md')}.txt", read(path).encode("utf-8-sig"))
        return f"{link[1].removesuffix('.md')}.txt"

    write(source / page, LINK.sub(copy_target, read(page)).encode())


class Rendered(HTMLParser):
    """What a page of HTML offers, links to and loads."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[str] = []
        self.loads: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if name == "id" and value:
                self.ids.add(value)
            elif name in ("href", "src") and value and tag != "base":
                (self.links if tag == "a" else self.loads).append(value)


def faults(site: Path) -> Iterator[str]:
    rendered = {path: Rendered(path) for path in sorted(site.rglob("*.html"))}
    for path, page in rendered.items():
        for link in page.links + page.loads:
            url = urlsplit(link)
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if url.scheme or url.netloc:
                if link in page.loads:
                    yield f"{path.relative_to(site)}: {link} needs the network"
            elif not target.is_file():
                yield f"{path.relative_to(site)}: {link} leads nowhere"
            elif url.fragment and target in rendered and unquote(url.fragment) not in rendered[target].ids:
                yield f"{path.relative_to(site)}: {link} names no heading"


def main() -> None:
    site = Path(sys.argv[1]).resolve()
    pages, summary = chapters()
    with tempfile.TemporaryDirectory() as temporary:
        book = Path(temporary)
        for name in ("book.toml", "site.css", "diagrams.js"):
            shutil.copy(HERE / name, book)
        write(book / "src/SUMMARY.md", summary.encode())
        for page in pages:
            copy_page(page, book / "src")
        # The installer unpacks Mermaid. It would also add its own script to the settings.
        subprocess.run(["mdbook-mermaid", "install", book], check=True, capture_output=True)
        shutil.copy(HERE / "book.toml", book)
        subprocess.run(["mdbook", "build", "--dest-dir", site, book], check=True)
    if found := list(faults(site)):
        sys.exit("\n".join(found))
    print(f"The manual has {len(pages)} pages. Open {(site / 'index.html').as_uri()}")


if __name__ == "__main__":
    main()

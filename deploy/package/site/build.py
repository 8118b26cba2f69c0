#!/usr/bin/python3
"""Builds the manual, and all that it links to, as a site that works from file:// with search. Usage: build.py DIRECTORY

It runs on the system's Python, for which Debian installs python3-markdown-it.
"""

import json
import shutil
import sys
import tomllib
from html import escape
from pathlib import Path
from string import Template

from pages import CHECKOUT, IMAGES, INDEX, Page, address, location, render

HERE = Path(__file__).resolve().parent
SEARCH_INDEX = "search-index.js"


def collect_pages() -> dict[Path, Page]:
    pages: dict[Path, Page] = {}
    pending = [INDEX]
    while pending:
        source = pending.pop()
        if source not in pages:
            pages[source] = render(source)
            pending += [target for target, _ in pages[source].links]
    return dict(sorted(pages.items()))


def check_anchors(pages: dict[Path, Page]) -> None:
    for page in pages.values():
        for target, anchor in page.links:
            if anchor and all(section.anchor != anchor for section in pages[target].sections):
                sys.exit(f"error: {page.source}: {target.name} has no heading `#{anchor}`; correct the link")


def navigation(page: Page, pages: dict[Path, Page]) -> str:
    """The sections of the manual's index, each with the pages that it links to."""
    lines = []
    for section in pages[INDEX].sections:
        if section.level != 2:
            continue

        lines.append(f"<details{' open' if page.source in section.links else ''}><summary>{escape(section.title)}</summary>")
        for target in dict.fromkeys(section.links):
            current = ' aria-current="page"' if target == page.source else ""
            lines.append(f'<a href="{address(target, page.source)}"{current}>{escape(pages[target].title)}</a>')
        lines.append("</details>")
    return "\n".join(lines)


def outline(page: Page) -> str:
    return "\n".join(f'<a href="#{section.anchor}">{escape(section.title)}</a>' for section in page.sections if section.level == 2)


def search_index(pages: dict[Path, Page]) -> str:
    """A script, because a page from file:// may not fetch JSON."""
    entries = [
        {
            "address": f"{address(page.source, INDEX)}#{section.anchor}",
            "page": page.title,
            "title": section.title,
            "text": " ".join(" ".join(section.text).split()),
        }
        for page in pages.values()
        for section in page.sections
        if section.level
    ]
    return f"const SECTIONS = {json.dumps(entries, indent=0)};\n"


def write_site(pages: dict[Path, Page], output: Path) -> None:
    (output / SEARCH_INDEX).write_text(search_index(pages))
    for asset in ("search.js", "style.css"):
        shutil.copyfile(HERE / asset, output / asset)

    template = Template((HERE / "page.html").read_text("utf-8"))
    version = tomllib.loads((CHECKOUT / "Cargo.toml").read_text("utf-8"))["workspace"]["package"]["version"]
    search = Page(CHECKOUT / "search.md", "Search", (HERE / "search.html").read_text("utf-8"))
    for page in [*pages.values(), search]:
        path = location(page.source)
        (output / path).parent.mkdir(parents=True, exist_ok=True)
        if page.source.suffix in IMAGES:
            shutil.copyfile(page.source, output / path)
            continue

        html = template.substitute(
            root="../" * len(path.parent.parts),
            version=version,
            title=escape(page.title),
            navigation=navigation(page, pages),
            outline=outline(page),
            body=page.body,
        )
        (output / path).write_text(html, "utf-8")


def main(output: Path) -> None:
    if (output / SEARCH_INDEX).exists():
        shutil.rmtree(output)
    if output.exists() and any(output.iterdir()):
        sys.exit(f"error: {output} holds other files than an earlier site; name a new directory")

    pages = collect_pages()
    check_anchors(pages)
    output.mkdir(parents=True, exist_ok=True)
    write_site(pages, output)
    print(f"manual: {len(pages)} pages at {(output / 'index.html').resolve().as_uri()}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]))

"""Renders a file of the checkout as HTML. Markdown is read as GitHub reads it; a linked source file or directory gets a page too."""

import os
import re
import sys
from dataclasses import dataclass, field
from html import escape
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

from markdown_it import MarkdownIt

CHECKOUT = Path(__file__).resolve().parents[3]
INDEX = CHECKOUT / "docs/README.md"
IMAGES = (".png", ".svg")
MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])


@dataclass
class Section:
    level: int
    title: str
    anchor: str
    text: list[str] = field(default_factory=list)
    links: list[Path] = field(default_factory=list)


@dataclass
class Page:
    source: Path
    title: str
    body: str = ""
    sections: list[Section] = field(default_factory=list)
    links: list[tuple[Path, str]] = field(default_factory=list)


def location(source: Path) -> Path:
    """Where a file of the checkout is in the site."""
    if source == INDEX:
        return Path("index.html")

    # Web servers and archivers leave out hidden directories.
    path = Path(*(part.lstrip(".") for part in source.relative_to(CHECKOUT).parts))
    if source.is_dir():
        return path / "index.html"
    if source.suffix in IMAGES:
        return path
    return Path(str(path).removesuffix(".md") + ".html")


def address(target: Path, origin: Path) -> str:
    return quote(os.path.relpath(location(target), location(origin).parent))


def plain_text(inline: Any) -> str:
    return "".join(" " if child.type.endswith("break") else child.content for child in inline.children)


def add_section(page: Page, heading: Any, title: str) -> None:
    stem = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
    taken = {section.anchor for section in page.sections}
    anchor, repeats = stem, 0
    while anchor in taken:
        repeats += 1
        anchor = f"{stem}-{repeats}"

    heading.attrSet("id", anchor)
    page.sections.append(Section(int(heading.tag[1]), title, anchor))


def rewrite_link(page: Page, token: Any) -> None:
    attribute = "src" if token.type == "image" else "href"
    link = token.attrGet(attribute)
    if re.match(r"\w+:", link):
        if token.type == "image":
            sys.exit(f"error: {page.source}: the image `{link}` needs a network; add it to the repository")
        return

    path, separator, anchor = link.partition("#")
    target = (page.source.parent / unquote(path)).resolve() if path else page.source
    if not target.exists() or not target.is_relative_to(CHECKOUT):
        sys.exit(f"error: {page.source}: `{link}` is no file of the checkout; correct the link")

    token.attrSet(attribute, address(target, page.source) + separator + anchor)
    page.links.append((target, unquote(anchor)))
    page.sections[-1].links.append(target)


def neutralise_html(token: Any) -> None:
    """Comments hold the guides' hidden steps. Other HTML is shown as text, so that no page loads anything."""
    if token.type in ("html_block", "html_inline") and token.content != "<br>":
        token.type = "text"
        if token.content.lstrip().startswith("<!--"):
            token.content = ""


def render_markdown(page: Page) -> None:
    tokens = MARKDOWN.parse(page.source.read_text("utf-8"))
    page.sections.append(Section(0, "", ""))

    for position, token in enumerate(tokens):
        for part in [token, *(token.children or [])]:
            neutralise_html(part)
            if part.type in ("link_open", "image"):
                rewrite_link(page, part)

        if token.type == "heading_open":
            add_section(page, token, plain_text(tokens[position + 1]))
        elif token.type == "inline" and tokens[position - 1].type != "heading_open":
            page.sections[-1].text.append(plain_text(token))
        elif token.type in ("fence", "code_block"):
            page.sections[-1].text.append(token.content)

    page.title = next((section.title for section in page.sections if section.level == 1), page.title)
    page.body = MARKDOWN.renderer.render(tokens, MARKDOWN.options, {})


def render(source: Path) -> Page:
    page = Page(source, str(source.relative_to(CHECKOUT)))
    heading = f"<h1>{escape(page.title)}</h1>\n"

    if source.is_dir():
        page.links = [(entry, "") for entry in sorted(source.iterdir()) if not entry.name.startswith((".", "__"))]
        entries = "".join(f'<li><a href="{address(entry, source)}">{escape(entry.name)}</a></li>\n' for entry, _ in page.links)
        page.body = f"{heading}<ul>\n{entries}</ul>"
    elif source.suffix == ".md":
        render_markdown(page)
    elif source.suffix not in IMAGES:
        page.body = f"{heading}<pre><code>{escape(source.read_text('utf-8'), quote=False)}</code></pre>"

    return page

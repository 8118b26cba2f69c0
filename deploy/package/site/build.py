#!/usr/bin/python3
"""Builds the manual, and all that it links to, as a site that works from file://. Usage: build.py DIRECTORY

It runs on the system's Python, for which Debian installs MkDocs.
"""

import logging
import os
import re
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path

from mkdocs.commands.build import build
from mkdocs.config import load_config

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parents[2]
INDEX = CHECKOUT / "docs/README.md"
IMAGES = (".png", ".svg")
SEARCH_INDEX = "search-index.js"

# The steps and markers that only `.ci/guides` reads.
HIDDEN_STEP = re.compile(r"^<!--.*?-->$", re.MULTILINE | re.DOTALL)
BLOCK_MARKERS = re.compile(r"^( *```\w+) .*$", re.MULTILINE)
REMOTE_IMAGE = re.compile(r"!\[[^]]*\]\(\w+:")
TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)
# These match code too, so that nothing in it is taken for a step or a link.
CODE_OR_STEP = re.compile(r"^(`{3,})(?s:.*?)^\1$|^(?P<step>\d+\. .*\n(\n*   .*\n)+)", re.MULTILINE)
CODE_OR_LINK = re.compile(r"^(`{3,})(?s:.*?)^\1$|`[^`\n]*`|\]\((?P<path>[^):#\s]+)(?P<anchor>#[^)]*)?\)", re.MULTILINE)


def locate_page(source: Path) -> Path:
    if source == INDEX:
        return Path("index.md")

    # MkDocs leaves out hidden files, and would make each README the index of its directory.
    path = Path(*(part.lstrip(".") for part in source.relative_to(CHECKOUT).parts))
    if source.suffix in IMAGES:
        return path
    return path.with_name(path.name.removesuffix(".md").replace("README", "readme") + ".md")


def read_as_markdown(source: Path) -> str:
    title = f"# {source.relative_to(CHECKOUT)}\n\n"
    if source.is_dir():
        names = sorted(entry.name for entry in source.iterdir() if not entry.name.startswith((".", "__")))
        return title + "".join(f"- [{name}]({source.name}/{name})\n" for name in names)

    text = source.read_text("utf-8")
    if source.suffix != ".md":
        return f"{title}`````\n{text}\n`````\n"
    if REMOTE_IMAGE.search(text):
        sys.exit(f"error: {source}: an image needs a network; add it to the repository")

    text = BLOCK_MARKERS.sub(r"\1", HIDDEN_STEP.sub("", text))
    return CODE_OR_STEP.sub(indent_step, TABLE_ROW.sub(unescape_bars_in_code, text))


def unescape_bars_in_code(row: re.Match[str]) -> str:
    """GitHub needs a backslash before a bar in a table, and MkDocs would show it."""
    return re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), row[0])


def indent_step(match: re.Match[str]) -> str:
    """MkDocs needs four spaces before the text of a numbered step, and an empty line after it."""
    if not match["step"]:
        return match[0]
    return re.sub(r"\n   ", r"\n    ", match["step"]) + "\n"


def copy_page(source: Path, pages: Path) -> list[Path]:
    """Writes a file of the checkout as a page, and returns the files that it links to."""
    page = locate_page(source)
    (pages / page).parent.mkdir(parents=True, exist_ok=True)
    if source.suffix in IMAGES:
        shutil.copyfile(source, pages / page)
        return []

    targets = []

    def rewrite_link(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = (source.parent / match["path"]).resolve()
        if not target.exists():
            sys.exit(f"error: {source}: `{match['path']}` is no file of the checkout; correct the link")
        targets.append(target)
        return f"]({os.path.relpath(locate_page(target), page.parent)}{match['anchor'] or ''})"

    (pages / page).write_text(CODE_OR_LINK.sub(rewrite_link, read_as_markdown(source)), "utf-8")
    return targets


def copy_linked_pages(pages: Path) -> None:
    copied = set()
    pending = [INDEX]
    while pending:
        source = pending.pop()
        if source not in copied:
            copied.add(source)
            pending += copy_page(source, pages)


def list_navigation(index: str) -> list[dict[str, list[str]]]:
    """The sections of the manual's index, each with the pages that it links to."""
    sections = []
    for section in index.split("\n## ")[1:]:
        title, _, text = section.partition("\n")
        paths = (match["path"] for match in CODE_OR_LINK.finditer(text) if match["path"])
        sections.append({title: list(dict.fromkeys(paths))})
    return sections


def to_github_anchor(heading: str, separator: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", separator)


def main(output: Path) -> None:
    # MkDocs empties the directory.
    if output.exists() and any(output.iterdir()) and not (output / SEARCH_INDEX).exists():
        sys.exit(f"error: {output} holds other files than an earlier site; name a new directory")

    version = tomllib.loads((CHECKOUT / "Cargo.toml").read_text("utf-8"))["workspace"]["package"]["version"]
    with tempfile.TemporaryDirectory() as pages:
        copy_linked_pages(Path(pages))
        config = load_config(
            str(HERE / "mkdocs.yml"),
            site_name=f"Cresset {version}",
            docs_dir=pages,
            site_dir=str(output),
            nav=list_navigation(Path(pages, "index.md").read_text("utf-8")),
            markdown_extensions=["pymdownx.superfences", {"pymdownx.highlight": {"use_pygments": False}}, {"toc": {"slugify": to_github_anchor}}],
        )
        build(config)

    # A page from file:// may load a script, but no JSON.
    entries = (output / "search/search_index.json").read_text("utf-8")
    (output / SEARCH_INDEX).write_text(f"const ENTRIES = {entries}.docs;\n", "utf-8")
    shutil.rmtree(output / "search")
    for sitemap in output.glob("sitemap.xml*"):
        sitemap.unlink()

    print(f"manual: {(output / 'index.html').as_uri()}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    logging.basicConfig(level=logging.WARNING)
    main(Path(sys.argv[1]).resolve())

#!/usr/bin/env python3
"""Regenerate misp-warninglists.txt.gz from a copy of https://github.com/MISP/misp-warninglists.

Usage: update.py FOLDER
"""

import gzip
import ipaddress
import json
import re
import sys
from pathlib import Path

OUTPUT = Path(__file__).with_name("misp-warninglists.txt.gz")
NAME = re.compile(r"(?:[a-z0-9_-]{1,63}\.)+[a-z][a-z0-9-]{1,62}")

# Sites whose subdomains are guarded with them.
TOP_SITES = ["alexa", "cloudflare-top200", "cloudflare-top1k", "moz-top500"]
# Further down the rankings, too many sites give subdomains to their users, so only the name itself is guarded.
TOP_HOSTS = ["captive-portals", "cisco_top1000", "link-in-bio", "majestic_million", "tranco10k", "url-shortener"]
# The LOTS project lists these with their subdomains. But users get none of those, or only below a public suffix.
NOT_SHARED = {"amazonaws.com", "canva.com", "docusign.com", "doubleclick.net", "instagram.com", "twitter.com"}


def entries(folder: Path, *lists: str) -> set[str]:
    """The entries of some lists, in lower case."""
    files = (folder / "lists" / name / "list.json" for name in lists)
    return {entry.strip().lower() for file in files for entry in json.loads(file.read_bytes())["list"]}


def names(values: set[str]) -> set[str]:
    """The values that are host names, without dots at their ends."""
    return {name for value in values if NAME.fullmatch(name := value.strip("."))}


def networks(values: set[str]) -> list[str]:
    """Addresses and networks in ascending order."""
    parsed = sorted({ipaddress.ip_network(value, strict=False) for value in values}, key=ipaddress.get_mixed_type_key)
    return [str(net.network_address) if net.num_addresses == 1 else str(net) for net in parsed]


def sections(folder: Path) -> dict[str, list[str]]:
    """The lines of each section; `lists.rs` gives the sections their meaning."""
    lots = entries(folder, "lots-project")
    sites = names(entries(folder, *TOP_SITES))
    hosts = names(entries(folder, *TOP_HOSTS) | lots)
    shared = names({entry for entry in lots if entry.startswith(".")}) - NOT_SHARED
    shared |= names(entries(folder, "dynamic-dns")) & (sites | hosts)
    return {
        "shared-hosting": sorted(shared) + networks(entries(folder, "cloudflare", "fastly")),
        "top-sites": sorted(sites - shared),
        "top-hosts": sorted(hosts - sites - shared),
        "resolvers": networks(entries(folder, "public-dns-v4", "public-dns-v6")),
    }


def main() -> None:
    """Write the file, and print the size of each section."""
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    lines = []
    for name, values in sections(Path(sys.argv[1])).items():
        print(f"{name}: {len(values)}")
        lines += [f"[{name}]", *values]
    OUTPUT.write_bytes(gzip.compress("".join(f"{line}\n" for line in lines).encode(), mtime=0))


if __name__ == "__main__":
    main()

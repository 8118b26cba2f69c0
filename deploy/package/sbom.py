#!/usr/bin/env python3
"""Writes a CycloneDX SBOM and the licence texts of what some crates link. Usage: sbom.py DIRECTORY CRATE...

Cargo resolves features for the whole workspace, so the list may name an optional crate that a program does not use.
"""

import gzip
import json
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).resolve().parents[2]
# Crates that end in -sys keep the licence of their C library one directory down, as cresset-ui does for its icons and map.
LICENCE_FILES = [f"{depth}{name}*" for depth in ("", "*/") for name in ("LICEN[CS]E", "COPYING", "NOTICE", "THIRD-PARTY")]


def metadata() -> Any:
    host = subprocess.check_output(["rustc", "--print", "host-tuple"], text=True).strip()
    command = ["cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host]
    return json.loads(subprocess.check_output(command, cwd=CHECKOUT))


def linked(nodes: list[Any], roots: list[str]) -> dict[str, list[str]]:
    """The dependency graph below the roots, without build and test dependencies."""
    edges = {
        node["id"]: [dep["pkg"] for dep in node["deps"] if any(kind["kind"] is None for kind in dep["dep_kinds"])]
        for node in nodes
    }
    graph: dict[str, list[str]] = {}
    pending = list(roots)
    while pending:
        crate = pending.pop()
        if crate not in graph:
            graph[crate] = edges[crate]
            pending += edges[crate]
    return graph


def purl(package: Any) -> str:
    return f"pkg:cargo/{package['name']}@{package['version'].replace('+', '%2B')}"


def component(package: Any, checksum: str | None) -> dict[str, Any]:
    entry = {"type": "library", "bom-ref": purl(package), "purl": purl(package), "name": package["name"], "version": package["version"]}
    if package["license"]:
        entry["licenses"] = [{"expression": package["license"].replace("/", " OR ")}]
    if checksum:
        entry["hashes"] = [{"alg": "SHA-256", "content": checksum}]
    return entry


def licences(packages: list[Any]) -> str:
    users: dict[str, list[str]] = {}
    for package in packages:
        directory = Path(package["manifest_path"]).parent
        for file in sorted(file for pattern in LICENCE_FILES for file in directory.glob(pattern) if file.is_file()):
            users.setdefault(file.read_text(errors="replace").strip(), []).append(package["name"])
    return "".join(f"==== {', '.join(sorted(set(names)))}\n\n{text}\n\n" for text, names in users.items())


def main() -> None:
    directory, names = Path(sys.argv[1]), sys.argv[2:]
    workspace = metadata()
    packages = {package["id"]: package for package in workspace["packages"]}
    members = {packages[member]["name"]: member for member in workspace["workspace_members"]}
    graph = linked(workspace["resolve"]["nodes"], [members[name] for name in names])
    used = sorted((packages[crate] for crate in graph), key=purl)
    locked = tomllib.loads((CHECKOUT / "Cargo.lock").read_text())["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    product = {"type": "application", "bom-ref": "product", "name": directory.name, "version": packages[members[names[0]]]["version"]}
    dependencies = [{"ref": "product", "dependsOn": [purl(packages[members[name]]) for name in names]}]
    dependencies += [{"ref": purl(package), "dependsOn": [purl(packages[dep]) for dep in graph[package["id"]]]} for package in used]
    sbom = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": product},
        "components": [component(package, checksums[package["name"], package["version"]]) for package in used],
        "dependencies": dependencies,
    }
    (directory / "sbom.cdx.json").write_text(json.dumps(sbom, indent=1) + "\n")
    (directory / "third-party-licences.txt.gz").write_bytes(gzip.compress(licences(used).encode(), mtime=0))


main()

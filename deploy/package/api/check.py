#!/usr/bin/env python3
"""Fails if a public Rust item of a commit is missing or different in the checkout. Usage, in its root: check.py COMMIT

Unlike cargo-semver-checks 0.51, this compares the types of fields and parameters. It also follows re-exports from internal crates.
"""

import hashlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from exports import Libraries
from facts import Interface
from workspace import check_libraries, metadata, public_crates

COMPATIBLE = Path("deploy/package/api/compatible.txt")
PROFILE_TABLE = re.compile(r"^\[profile\..*?(?=^\[|\Z)", re.MULTILINE | re.DOTALL)


def read_interface(root: Path, target: Path, earlier_names: set[str]) -> Any:
    crates = public_crates(root)
    if not crates:
        sys.exit(f"error: {root} has no public crate; see is_public in deploy/package/api/workspace.py")

    libraries = Libraries(check_libraries(root, list(crates.values()), target))
    interface = Interface(libraries, list(crates), earlier_names)
    return {"crates": sorted(crates.values()), "names": sorted(interface.names.values()), "facts": sorted(set(interface.facts()))}


def export_commit(commit: str, root: Path) -> None:
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", root], input=subprocess.check_output(["git", "archive", commit]), check=True)

    # With its own profiles, the commit would compile every dependency again.
    manifest = root / "Cargo.toml"
    profiles = PROFILE_TABLE.findall(Path("Cargo.toml").read_text())
    manifest.write_text("\n".join([PROFILE_TABLE.sub("", manifest.read_text()), *profiles]))


def released_interface(name: str, target: Path) -> Any:
    commit = subprocess.check_output(["git", "rev-parse", "--verify", f"{name}^{{commit}}"], text=True).strip()
    sources = b"".join(file.read_bytes() for file in sorted(Path(__file__).parent.glob("*.py")))
    tools = hashlib.sha256(sources + subprocess.check_output(["rustdoc", "--version"])).hexdigest()[:16]
    cache = target / "api" / f"{commit}-{tools}.json"

    if not cache.exists():
        root = target / "api" / commit
        export_commit(commit, root)
        partial = cache.with_suffix(".partial")
        partial.write_text(json.dumps(read_interface(root, target, set())))
        partial.rename(cache)

    return json.loads(cache.read_text())


def differences(released: Any, current: Any) -> list[str]:
    facts = set(current["facts"])
    subjects = {subject for subject, _ in facts}
    lost = {subject for subject, detail in released["facts"] if (subject, detail) not in facts}
    return sorted(f"{'changed' if subject in subjects else 'removed'}: {subject}" for subject in lost)


def main(commit: str) -> None:
    target = Path(metadata(Path.cwd())["target_directory"]).resolve()
    released = released_interface(commit, target)
    current = read_interface(Path.cwd(), target, set(released["names"]))

    compatible = COMPATIBLE.read_text().splitlines() if COMPATIBLE.exists() else []
    breaks = [line for line in differences(released, current) if f"{commit} {line}" not in compatible]
    if breaks:
        print(*breaks, sep="\n", file=sys.stderr)
        sys.exit(f"error: these public Rust items differ from {commit}; restore them, or see docs/contributing/release.md")

    print(f"public Rust items: compatible with {commit} in {len(released['facts'])} facts of {', '.join(released['crates'])}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    try:
        main(sys.argv[1])
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: the public Rust items were not checked, because `{error.cmd[0]} {error.cmd[1]}` failed; see its message above")

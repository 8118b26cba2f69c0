"""Gets rustdoc's JSON for the libraries of a Cargo workspace."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

# A crate is public unless its documentation says otherwise. The test harness is no part of the product.
INTERNAL = re.compile(r"crate is internal|^Internal ")
HARNESS = ("testnet", "protocol-spec")


def cargo(root: Path, *arguments: str, wrapper: Path | None = None) -> str:
    """Runs Cargo in the current directory, so that an exported release gets this checkout's configuration."""
    environment = os.environ | ({"RUSTC_WORKSPACE_WRAPPER": str(wrapper)} if wrapper else {})
    command = ["cargo", *arguments, "--locked", "--manifest-path", str(root / "Cargo.toml")]
    return subprocess.check_output(command, env=environment, text=True)


def metadata(root: Path) -> Any:
    return json.loads(cargo(root, "metadata", "--no-deps", "--format-version=1"))


def is_public(root: Path, source: Path) -> bool:
    if source.relative_to(root).parts[0] in HARNESS:
        return False

    lines = [line[3:].strip() for line in source.read_text().splitlines() if line.startswith("//!")]
    return not INTERNAL.search(" ".join(lines))


def public_crates(root: Path) -> dict[str, str]:
    """The package of each public library."""
    return {
        target["name"]: package["name"]
        for package in metadata(root)["packages"]
        for target in package["targets"]
        if "lib" in target["kind"] and is_public(root, Path(target["src_path"]))
    }


def check_libraries(root: Path, packages: list[str], target: Path) -> dict[str, Path]:
    """Runs `cargo check`, and returns the script that documents each library of the workspace."""
    # Cargo keeps separate results for each path of a wrapper, so it cannot mistake another checkout's for this one's.
    source = Path(__file__).with_name("record-rustc")
    wrapper = target / "api" / f"rustc-{hashlib.sha256(bytes(root) + source.read_bytes()).hexdigest()[:16]}"
    wrapper.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy2(source, wrapper)

    # The empty bench of cresset-features gives the dependencies the features that they have under clippy.
    selection = [f"--package={name}" for name in [*packages, "cresset-features"]] + ["--lib", "--bench=empty"]
    output = cargo(root, "check", *selection, f"--target-dir={target}", "--message-format=json-render-diagnostics", wrapper=wrapper)

    members = metadata(root)["workspace_members"]
    return {
        message["target"]["name"]: Path(message["filenames"][0]).with_suffix(".rustdoc")
        for message in map(json.loads, output.splitlines())
        if message["reason"] == "compiler-artifact" and message["package_id"] in members and "lib" in message["target"]["kind"]
    }


def document(script: Path) -> Any:
    # The JSON is unstable. Only rustdoc gets RUSTC_BOOTSTRAP, because build scripts run again when they see it.
    options = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow", "--out-dir=-"]
    print(f"     Reading {script.stem}", file=sys.stderr)
    return json.loads(subprocess.check_output(["bash", str(script), *options], env=os.environ | {"RUSTC_BOOTSTRAP": "1"}))

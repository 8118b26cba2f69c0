#!/usr/bin/env python3
"""Packs cresset-verify as a wheel. Unlike `pip wheel`, this needs no network. Usage: wheel.py DIRECTORY"""

import base64
import hashlib
import sys
import tomllib
import zipfile
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
SOURCE = CHECKOUT / "audit/python"


def record_line(name: str, text: str) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(text.encode())}\n"


def main(directory: Path) -> None:
    project = tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]
    stem = f"cresset_verify-{project['version']}"
    info = f"{stem}.dist-info"
    metadata = [
        "Metadata-Version: 2.1",
        *(f"{key.title()}: {project[key]}" for key in ("name", "version", "license", "requires-python")),
        f"Summary: {project['description']}",
        *(f"Requires-Dist: {line}" for line in (SOURCE / "requirements.txt").read_text().split()),
    ]
    scripts = "".join(f"{name} = {target}\n" for name, target in project["scripts"].items())
    sources = sorted(path for path in (SOURCE / "cresset_verify").iterdir() if path.suffix in (".py", ".typed"))
    files = {f"cresset_verify/{path.name}": path.read_text("utf-8") for path in sources}
    files |= {f"{info}/{path.name}": path.read_text("utf-8") for path in sorted(CHECKOUT.glob("LICENSE*"))}
    files[f"{info}/METADATA"] = "\n".join(metadata) + "\n"
    files[f"{info}/WHEEL"] = "Wheel-Version: 1.0\nGenerator: cresset\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    files[f"{info}/entry_points.txt"] = f"[console_scripts]\n{scripts}"
    files[f"{info}/RECORD"] = "".join(record_line(*file) for file in files.items()) + f"{info}/RECORD,,\n"
    directory.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(directory / f"{stem}-py3-none-any.whl", "w") as wheel:
        for name, text in files.items():
            # ZipInfo has a fixed date, which makes the wheel reproducible.
            wheel.writestr(zipfile.ZipInfo(name), text, zipfile.ZIP_DEFLATED)


if __name__ == "__main__":
    main(Path(sys.argv[1]))

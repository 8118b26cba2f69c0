#!/usr/bin/env python3
"""`cresset subject` and retention on two running hubs, with a sample of every format."""

import json
import subprocess
import uuid
from pathlib import Path

from harness import Hub, eventually, hubs, program

SAMPLES = Path(__file__).resolve().parent.parent / "samples"
CANARY = "red-canary"


def found(hub: Hub, value: str) -> list[dict]:
    return hub.run("subject", "find", value)["objects"]


def answer(hub: Hub, typed: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs `cresset subject` as a person does."""
    command = [program("cresset"), "--config", hub.config, "subject", *arguments]
    return subprocess.run(command, input=typed, capture_output=True, text=True, check=False)


def event(folder: Path, title: str) -> Path:
    attribute = {"type": "domain", "category": "Network activity", "value": f"{uuid.uuid4().hex}.badhost.example"}
    fields = {"uuid": str(uuid.uuid4()), "info": title, "distribution": "3", "Tag": [{"name": "tlp:green"}]}
    path = folder / "event.json"
    path.write_text(json.dumps({"Event": {**fields, "Attribute": [attribute]}}))
    return path


def erase_in_every_format(owner: Hub, holder: Hub) -> None:
    samples = sorted(SAMPLES.iterdir())
    for sample in samples:
        owner.run("publish", sample, "--to", "LU", codes=(0, 3))
    eventually("the samples to arrive", lambda: len(found(holder, CANARY)) >= len(samples))
    assert all(one["hubs"] for one in found(owner, CANARY))

    refused = answer(owner, f"{CANARY}\nno\n", "erase", "-", "--republish")
    assert refused.returncode == 1 and "Plan:" in refused.stdout and CANARY not in refused.stdout, refused
    done = owner.run("subject", "erase", CANARY, "--republish", "--yes")["done"]["objects"]
    assert all(one["republished"] and one["withdrawn"] and one["destroyed"] for one in done), done
    assert not found(owner, CANARY)
    eventually("the withdrawals to arrive", lambda: not any(one["served"] for one in found(holder, CANARY)))
    assert answer(holder, "yes\n", "erase", CANARY).returncode == 0
    assert not found(holder, CANARY)


def rectify(owner: Hub, holder: Hub, folder: Path) -> None:
    owner.run("publish", event(folder, "Lure signed Jane Deo"))
    assert answer(owner, "yes\n", "rectify", "jane deo", "--to", "Jane Doe").returncode == 0
    assert not found(owner, "Jane Deo")
    eventually("the correction to arrive", lambda: any(one["served"] for one in found(holder, "Jane Doe")))


def expire(owner: Hub, holder: Hub, folder: Path) -> None:
    owner.run("publish", event(folder, "Short-lived lure"), "--retention", "20s")
    eventually("the event to arrive", lambda: found(holder, "Short-lived"))
    eventually("the event to be destroyed", lambda: not found(holder, "Short-lived") + found(owner, "Short-lived"))


def audit(hub: Hub, folder: Path) -> None:
    hub.run("audit", "export", folder / "bundle")
    replay = [program("cresset-audit"), "replay", folder / "bundle", "--consortium", hub.network.consortium]
    subprocess.run([*replay, "--require", "signed-only"], check=True, stdout=subprocess.DEVNULL)


def main() -> None:
    with hubs() as (owner, holder, folder):
        erase_in_every_format(owner, holder)
        rectify(owner, holder, folder)
        expire(owner, holder, folder)
        audit(owner, folder)
        for path in folder.rglob("*"):
            assert not path.is_file() or CANARY.encode() not in path.read_bytes(), path


if __name__ == "__main__":
    main()

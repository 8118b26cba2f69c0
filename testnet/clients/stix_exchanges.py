"""STIX between two real hubs, checked by OASIS's own programs.

usage: stix_exchanges.py            stix2 and stix2-validator accept what the hubs emit: redacted, labelled and converted
       stix_exchanges.py --bench    ATT&CK ICS crosses two hubs, beside stix2 parsing the same file

Needs CRESSET_BIN, and the third-party test data in CRESSET_TEST_DATA (default: ../shared).
"""

import json
import os
import shutil
import sys
import time
import warnings
from pathlib import Path
from typing import Any

import stix2
import stix2validator
from harness import Hub, hubs
from stix2validator.validator import validate_instance

ROOT = Path(__file__).resolve().parents[2]
SAMPLES = ROOT / "testnet/samples"
CORPUS = Path(os.environ.get("CRESSET_TEST_DATA", ROOT.parent / "shared")) / "corpus"
CROSSING_S_MAX = 5
WAIT_S = "120"


def publish(hub: Hub, file: Path, *options: str) -> list[str]:
    return [published["uuid"] for published in hub.run("publish", file, *options)["objects"]]


def document(hub: Hub, uuid: str, *options: str) -> Any:
    return hub.run("show", uuid, "--wait", WAIT_S, *options)["native"]


def check(name: str, bundle: Any) -> None:
    """Both programs accept it, and it holds nothing of a TLP:RED part."""
    stix2.parse(bundle, allow_custom=True)
    result = validate_instance(bundle)
    assert result.is_valid, f"{name}: {[str(error) for error in result.errors][:5]}"
    assert "red-canary" not in json.dumps(bundle), name
    print(f"ok  {name}: {len(bundle['objects'])} objects")


def clients(sender: Hub, receiver: Hub) -> None:
    # The validator's package lacks the schemas of STIX 2.1.
    schemas = Path(stix2validator.__file__).parent / "schemas-2.1/schemas"
    if not schemas.exists():
        shutil.copytree(CORPUS / "stix21/json-schemas/schemas", schemas)

    [uuid] = publish(sender, SAMPLES / "stix-bundle.json")
    redacted = document(receiver, uuid)
    check("redacted bundle", redacted)
    held = {item["id"] for item in document(sender, uuid)["objects"]} - {item["id"] for item in redacted["objects"]}
    assert len(held) == 2 and not any(hidden in json.dumps(redacted) for hidden in held), held

    examples = CORPUS / "stix/cti-documentation/examples/example_json"
    for file in [*sorted(examples.glob("*.json")), CORPUS / "stix21/examples/examples/threat-reports/apt1.json"]:
        if file.name in ("using-granular-markings.json", "using-marking-definitions.json"):
            # Their objects are TLP:RED or AMBER, or only such objects name them, so the label does not apply.
            [plan] = sender.run("publish", file, "--label", "green", "--hold", "0", codes=(4,))["objects"]
            assert plan["hubs"] and not any(hub["released"] for hub in plan["hubs"]), plan
            continue
        [uuid] = publish(sender, file, "--label", "green", "--hold", "0")
        check(f"labelled {file.name}", document(receiver, uuid, "--as", "stix"))

    for name in ("intelmq.ndjson", "indicators.csv", "rules.yar", "rules.yml"):
        converted = [document(receiver, uuid, "--as", "stix") for uuid in publish(sender, SAMPLES / name)]
        assert any(item["type"] == "indicator" for bundle in converted for item in bundle["objects"]), name
        for bundle in converted:
            check(f"converted {name}", bundle)


def bench(sender: Hub, receiver: Hub) -> None:
    file = CORPUS / "stix21/attack/ics-attack/ics-attack-17.1.json"
    started = time.monotonic()
    [uuid] = publish(sender, file, "--label", "clear", "--hold", "0")
    arrived = document(receiver, uuid)
    crossing = time.monotonic() - started

    original = json.loads(file.read_text())
    started = time.monotonic()
    stix2.parse(original, allow_custom=True)
    parsing = time.monotonic() - started
    missing = {item["id"] for item in original["objects"]} - {item["id"] for item in arrived["objects"]}
    assert not missing, f"{len(missing)} objects did not arrive"
    print(f"ATT&CK ICS, {len(original['objects'])} objects: published, received and read in {crossing:.2f} s", end=" ")
    print(f"(target: under {CROSSING_S_MAX} s); stix2 parses the file in {parsing:.2f} s")


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    if not CORPUS.exists():
        sys.exit(f"the test data are not in {CORPUS}: set CRESSET_TEST_DATA")
    with hubs() as (austria, luxembourg, _):
        (bench if sys.argv[1:] == ["--bench"] else clients)(austria, luxembourg)

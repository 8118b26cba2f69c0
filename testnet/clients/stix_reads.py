"""Fetches STIX bundles from a running hub with PyMISP, as each of several accounts, and has OASIS's own programs check them.

usage: stix_reads.py PLAN.json    the scenario `national` writes the plan: address, certificate, schemas, accounts, what each one sees
"""

import json
import re
import shutil
import sys
import warnings
from pathlib import Path

import stix2
import stix2validator
from pymisp import PyMISP
from stix2validator.validator import validate_instance

warnings.simplefilter("ignore")

SHARED = {"identity", "marking-definition"}
LITERAL = re.compile(r"= '((?:[^'\\]|\\.)*)'")


def main(path):
    with open(path) as file:
        plan = json.load(file)
    install_schemas(plan["schemas"])
    for account in plan["accounts"]:
        layered_event(plan, account)
    # Includes everything that earlier steps have published.
    objects = sum(check(search(plan, plan["accounts"][0], controller)) for controller in ("events", "objects"))
    print(json.dumps({"accounts": len(plan["accounts"]), "objects": objects}))


def install_schemas(folder):
    """The validator's package lacks the schemas of STIX 2.1."""
    place = Path(stix2validator.__file__).parent / "schemas-2.1" / "schemas"
    if not place.exists():
        shutil.copytree(folder, place)


def search(plan, account, controller, **asked):
    bundle = PyMISP(plan["url"], account["key"], ssl=plan["ca"]).search(controller, return_format="stix2", **asked)
    assert bundle.get("type") == "bundle", bundle
    told = json.dumps(bundle)
    for hidden in account["hidden"]:
        assert hidden not in told, f"{account['name']}: {controller}: `{hidden}`"
    return bundle


def layered_event(plan, account):
    # Files hold no TLP:RED, whoever asks.
    sees = {value for value in account["sees"] if not value.startswith("red")}
    for controller in ("events", "attributes"):
        bundle = search(plan, account, controller, eventid=plan["event"])
        check(bundle)
        values = {value for item in bundle["objects"] for value in LITERAL.findall(item.get("pattern", ""))}
        assert values & set(plan["values"]) == sees, f"{account['name']}: {controller}: {values} instead of {sees}"


def check(bundle):
    """Checks that both tools accept the bundle, references resolve and all is marked. Returns the object count."""
    stix2.parse(bundle, allow_custom=True)
    result = validate_instance(bundle)
    assert result.is_valid, [str(error) for error in result.errors]
    ids = [item["id"] for item in bundle["objects"]]
    shared = [item["id"] for item in bundle["objects"] if item["type"] in SHARED]
    assert len(shared) == len(set(shared)), "a definition is there twice"
    for item in bundle["objects"]:
        refs = [item.get("created_by_ref"), *item.get("object_refs", []), *item.get("object_marking_refs", [])]
        missing = {ref for ref in refs if ref} - set(ids)
        assert not missing, f"{item['id']} refers to {missing}"
        assert item["type"] in SHARED or item["object_marking_refs"], f"{item['id']} has no marking"
    return len(ids)


if __name__ == "__main__":
    main(sys.argv[1])

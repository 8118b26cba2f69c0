"""YARA-X and pySigma load a hub's rule sets, which the scenario `formats` has saved in the working directory.

Two hubs have published the sample rules under the same names, each with its own beacon domain.
"""

from pathlib import Path

import yara_x
from sigma.collection import SigmaCollection
from sigma.correlations import SigmaCorrelationRule

BEACONS = ["beacon.loader.example", "other.loader.example"]
EXTERNALS = ["filename", "filepath", "extension", "filetype", "owner"]


def check_yara(name: str, externals: list[str]) -> int:
    """Compiles a set, scans for each hub's beacon, and counts the rules."""
    compiler = yara_x.Compiler()
    for external in externals:
        compiler.define_global(external, "")
    compiler.add_source(Path(name).read_text(encoding="utf-8"))
    rules = compiler.build()
    # Larger than the `filesize` of a global rule in the corpus, which must not silence other files.
    scans = [rules.scan(beacon.encode() + bytes(1 << 20)) for beacon in BEACONS]
    names = [[rule.identifier for rule in scan.matching_rules] for scan in scans]
    assert all(len(found) == 1 and found[0].startswith("Example_Loader") for found in names), names
    assert names[0] != names[1], names
    return sum(1 for _ in rules)


def check_sigma() -> int:
    """Loads the set, follows each hub's correlation to its own rule, and counts the rules."""
    rules = SigmaCollection.from_yaml(Path("set.yml").read_text(encoding="utf-8")).rules
    ids = [rule.id for rule in rules if rule.id]
    assert len(ids) == len(set(ids)), "an id is used twice"
    counted = []
    for rule in rules:
        if isinstance(rule, SigmaCorrelationRule):
            counted.append(rule.rules[0].rule.to_dict()["detection"]["selection"]["query|endswith"])
        else:
            assert all(condition.parsed for condition in rule.detection.parsed_condition), rule.title
    assert sorted(counted) == BEACONS, counted
    return len(rules)


plain, whole = check_yara("set.yar", []), check_yara("externals.yar", EXTERNALS)
print(f"YARA-X compiles {plain} rules, {whole} with external variables; pySigma loads {check_sigma()}.")

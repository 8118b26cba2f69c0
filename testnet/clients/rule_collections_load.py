#!/usr/bin/env python3
"""YARA, YARA-X and pySigma load the rule sets of hubs that hold real collections, and rules that these tools refuse.

The tools also confirm what the hub's own checks rest on: its table of modules, and the verdicts in testnet/fixtures.
CRESSET_RULES names a further folder of rule files; those of the test data are used where they are present.
"""

import json
import os
import re
import ssl
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import yara
import yara_x
from harness import Hub, check, eventually, hubs
from sigma.collection import SigmaCollection
from sigma.policy.profiles import TrustedPolicy
from sigma.rule import SigmaRule

REPOSITORY = Path(__file__).resolve().parents[2]
FIXTURES = REPOSITORY / "testnet/fixtures"
MODULES = REPOSITORY / "crates/interop/src/formats/files/yara/modules.txt"
CORPUS = Path(os.environ.get("CRESSET_TEST_DATA", REPOSITORY.parent / "shared")) / "corpus"
ACCOUNT = "scanner"
VARIABLES = ["filename", "filepath", "extension", "filetype", "owner"]
EXCLUDED_SHARE_MAX = 0.01
ARGUMENTS = {"i": "1", "f": "1.0", "s": '"a"', "r": "/a/", "b": "true"}
TESTS = {"integer": " % 2 == 1", "float": " > 1.5", "string": ' contains "a"', "boolean": " == 1"}
# No other file may silence this rule, or be silenced by the global one.
CONTROL_YARA = 'rule control { strings: $a = "control.example" condition: $a }\n'
SILENCER = "global rule never { condition: false }\nrule control { condition: true }\n"
CONTROL_SIGMA = "title: Control\nlogsource: {product: p}\ndetection: {s: control.example, condition: s}\n"


def compile_yara(text: str, variables: list[str]) -> tuple[yara.Rules, yara_x.Compiler]:
    compiler = yara_x.Compiler()
    for name in variables:
        compiler.define_global(name, "")
    compiler.add_source(text)
    return yara.compile(source=text, externals=dict.fromkeys(variables, "")), compiler


def load_sigma(text: str) -> SigmaCollection:
    """With RE2, as pySigma 2 does, and with Python's `re`, as earlier versions do."""
    for policy in (TrustedPolicy, None):
        collection = SigmaCollection.from_yaml(text, policy=policy)
    for rule in collection.rules:
        if isinstance(rule, SigmaRule):
            check(all(condition.parsed for condition in rule.detection.parsed_condition), rule.title)
    return collection


def yara_cases() -> Iterator[tuple[bool, str]]:
    for line in (FIXTURES / "yara-verdicts.tsv").read_text(encoding="utf-8").splitlines()[1:]:
        verdict, string, condition = line.split("\t")
        start = 'import "pe"\nimport "math"\nimport "hash"\nrule h { condition: true }\n'
        yield verdict == "loads", f"{start}rule a {{ strings: $_a = {string} condition: {condition} }}\n"


def sigma_cases() -> Iterator[tuple[bool, str]]:
    yield from map(json.loads, (FIXTURES / "sigma-verdicts.ndjson").read_text(encoding="utf-8").splitlines())


def confirm_verdicts() -> int:
    cases = [(False, *case) for case in yara_cases()] + [(True, *case) for case in sigma_cases()]
    for is_sigma, loads, text in cases:
        try:
            load_sigma(text) if is_sigma else compile_yara(text, [])
        except Exception as error:  # noqa: BLE001 - pySigma raises many kinds
            check(not loads, f"{text}: {error}")
        else:
            check(loads, f"it loads: {text}")
    return len(cases)


def confirm_modules() -> int:
    """Compiles a use of each member in the table, and a loop over each array and dictionary."""
    modules, conditions, loops = set(), [], set()
    for line in MODULES.read_text().splitlines():
        if line.startswith("#"):
            continue
        owner, kind, *names = line.split()
        modules.add(owner.split(".")[0])
        for name in names:
            path = re.sub(r"\((\w*)\)", lambda call: f"({', '.join(ARGUMENTS[it] for it in call[1])})", f"{owner}.{name}")
            path = path.replace("[]", "[0]").replace("{}", '["a"]')
            conditions.append(path + TESTS[kind])
            for index in re.finditer(r"\[(.)", path):
                loops.add(f"for any {'v' if index[1] == '0' else 'k, v'} in {path[: index.start()]} : (true)")
    rules = [f"rule r{number} {{ condition: {text} }}\n" for number, text in enumerate([*conditions, *loops])]
    compile_yara("".join([*(f'import "{name}"\n' for name in modules), *rules]), [])
    return len(conditions)


def fetch(hub: Hub, target: str) -> str:
    request = urllib.request.Request(f"{hub.url}/feeds/rules/{target}", headers={"Authorization": hub.keys[ACCOUNT]})
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=hub.certificate)) as response:
        return str(response.read().decode())


def publish(hub: Hub, folder: Path, name: str, texts: list[str]) -> None:
    """One file at a time, because the hub refuses some."""
    for number, text in enumerate(texts):
        path = folder / f"{number}-{name}"
        path.write_text(text, encoding="utf-8")
        hub.run("publish", path, "--label", "green", codes=None)


def loaded_alone(path: Path) -> list[str]:
    """The names of a file's rules, if the tools load it."""
    text = path.read_text(errors="replace")
    try:
        if path.suffix in (".yml", ".yaml"):
            return [rule.title for rule in load_sigma(text).rules]
        return [rule.identifier for rule in compile_yara(text, VARIABLES)[0]]
    except Exception:  # noqa: BLE001 - pySigma raises many kinds
        return []


def check_exclusions(hub: Hub, files: list[Path]) -> None:
    """The hub leaves out few real rules that the tools load."""
    names = {name for path in files for name in loaded_alone(path)}
    served = fetch(hub, f"yara?define={','.join(VARIABLES)}") + fetch(hub, "sigma")
    notes = re.findall(r"^(?://|#) Left out: ((.+?) (?:does not load|is invalid|needs|filters)\b.*)", served, re.MULTILINE)
    wrong = [note for note, name in notes if name in names]
    print(f"Of {len(names)} real rules that the tools load, the hub leaves out {len(wrong)}.", *wrong, sep="\n  ")
    check(len(wrong) <= len(names) * EXCLUDED_SHARE_MAX, "too many usable rules are left out")


def fill(first: Hub, second: Hub, folder: Path) -> int:
    """Returns the number of real files. The second hub publishes some of them again, so that names and ids clash."""
    folders = [CORPUS / "yara", CORPUS / "sigma", *map(Path, filter(None, [os.environ.get("CRESSET_RULES")]))]
    files = sorted(path for one in folders for path in one.rglob("*") if path.suffix in (".yar", ".yara", ".yml", ".yaml"))
    for path in files:
        first.run("publish", path, "--label", "green", "--title", str(path), codes=None)
    check_exclusions(first, files)
    for suffix, comment in ((".yar", "//"), (".yml", "#")):
        again = [f"{comment} A copy\n{path.read_text(errors='replace')}" for path in files if path.suffix == suffix]
        publish(second, folder, f"copy{suffix}", again[:20])
    publish(first, folder, "case.yar", [SILENCER, *(text for _, text in yara_cases()), CONTROL_YARA])
    publish(first, folder, "case.yml", [*(text for _, text in sigma_cases()), CONTROL_SIGMA])
    eventually("the rules to arrive", lambda: all("control.example" in fetch(second, kind) for kind in ("yara", "sigma")))
    return len(files)


def check_sets(hub: Hub) -> str:
    counts = []
    for target, variables in (("yara", []), (f"yara?define={','.join(VARIABLES)}", VARIABLES)):
        text = fetch(hub, target)
        rules, compiler = compile_yara(text, variables)
        sample = b"control.example"
        for found in ([it.rule for it in rules.match(data=sample)], [it.identifier for it in compiler.build().scan(sample).matching_rules]):
            check(len([name for name in found if name.startswith("control")]) == 1, found)
        counts.append(f"{sum(1 for _ in rules)} rules ({text.count('// Left out: ')} left out)")
    text = fetch(hub, "sigma")
    collection = load_sigma(text)
    sigma = f"{len(collection.rules)} rules ({text.count('# Left out: ')} left out)"
    return f"{hub.country}: YARA and YARA-X compile {counts[0]}, with variables {counts[1]}; pySigma loads {sigma}."


def main() -> None:
    print(f"The tools confirm {confirm_verdicts()} verdicts and {confirm_modules()} members of modules.")
    with hubs(f"{ACCOUNT} --kind organisation") as (first, second, folder):
        print(f"The hubs hold {fill(first, second, folder)} real rule files.")
        for hub in (first, second):
            print(check_sets(hub))


if __name__ == "__main__":
    main()

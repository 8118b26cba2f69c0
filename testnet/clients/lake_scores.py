#!/usr/bin/env python3
"""Scores campaigns.py and suggest.py beside their baselines, on public data. docs/accuracy.md has the method and the results."""

import argparse
import json
import re
import tempfile
from collections import Counter, defaultdict
from pathlib import Path

from lake_fixture import Fixture

# isort: split
import campaigns
import suggest
from inputs import opened
from sklearn.feature_extraction.text import TfidfVectorizer

# A line that is one hash, URL, address, domain or file name.
VALUE = re.compile(r"[0-9a-f]{32,64}|\S*\w\.\w\S*")
QUALIFIER = re.compile(r"likely|possible|ta577|googleads")
NO_FAMILY = {"unknown", "mystery", "various", "multirat", "hat", "contact", "java", "iocs", "readme"}


def daily(folder: Path) -> tuple[Fixture, dict[str, str]]:
    """The daily lists of executemalware, each labelled with the first word of the family in its name."""
    lake, truth = Fixture(), {}
    for path in sorted(path for path in folder.glob("20*") if path.is_file()):
        name = re.sub(r"(?<=agent) |(?<=squirrel) ", "", QUALIFIER.sub("", path.name.lower()))
        family = re.findall(r"[a-z]+", name)[0]
        lines = {line.strip().lower() for line in path.read_text("utf-8", "replace").splitlines()}
        if family not in NO_FAMILY:
            truth[lake.add(sorted(filter(VALUE.fullmatch, lines)))] = family
    return lake, truth


def cited(path: Path) -> tuple[Fixture, dict[str, str]]:
    """The reports that ATT&CK cites for one malware or group only, with the techniques that it takes from them. They have no values."""
    lake, truth, reports = Fixture(), {}, defaultdict(list)
    for use, technique in procedures(path):
        for reference in use.get("external_references", []):
            reports[reference["source_name"]].append((use["source_ref"], technique))
    for _, uses in sorted(reports.items()):
        if len({user for user, _ in uses}) == 1:
            truth[lake.add(tags=[technique for _, technique in uses])] = uses[0][0]
    return lake, truth


def eset(folder: Path) -> tuple[Fixture, dict[str, str]]:
    """ESET's MISP events, each labelled with its folder. Those in sshdoor/misp-events are a survey of unrelated families."""
    lake, truth = Fixture(), {}
    for path in sorted(folder.glob("*/*.json")):
        try:
            events = json.loads(path.read_bytes()).get("response", [])
        except ValueError:
            print(f"left out, because it is not JSON: {path.name}")
            continue
        for event in (one["Event"] for one in events):
            attributes = event.get("Attribute", []) + [one for part in event.get("Object", []) for one in part.get("Attribute", [])]
            name = lake.add(tags=[tag["name"] for tag in event.get("Tag", [])], title=event["info"])
            truth[name] = path.parent.name
            for one in attributes:
                to_detect = one["to_ids"] and one["type"] not in ("text", "comment", "yara", "snort", "sigma")
                for value in one["value"].lower().split("|") if to_detect else [one["value"]]:
                    lake.attribute(name, one["type"], value, to_detect=to_detect)
    return lake, truth


def unit42(folder: Path) -> tuple[Fixture, dict[str, str]]:
    """Unit 42's campaigns, each labelled with its playbook."""
    lake, truth = Fixture(), {}
    for path in sorted(folder.glob("*.json")):
        objects = {one["id"]: one for one in json.loads(path.read_bytes())["objects"]}
        linked = defaultdict(list)
        for link in (one for one in objects.values() if one["type"] == "relationship"):
            linked[link["source_ref"]].append(objects.get(link["target_ref"], {}))
            linked[link["target_ref"]].append(objects.get(link["source_ref"], {}))
        for related in (linked[name] for name, one in objects.items() if one["type"] == "campaign"):
            ids = [ref.get("external_id", "") for one in related for ref in one.get("external_references", [])]
            truth[lake.add([one["pattern"].lower() for one in related if "pattern" in one], ids)] = path.stem
    return lake, truth


def score_campaigns(lake: str, truth: dict[str, str]) -> None:
    sizes = Counter(truth.values())
    print(f"  {len(truth)} objects with {len(sizes)} labels; B-cubed precision, recall and F1")
    for method in ("no groups", *campaigns.METHODS):
        with opened(lake) as database:
            found = campaigns.find(database, method) if method in campaigns.METHODS else []
        groups = {name: [name] for name in truth} | {name: one.sources for one in found for name in one.sources}
        right = {name: sum(truth[other] == truth[name] for other in group) for name, group in groups.items()}
        precision = sum(right[name] / len(groups[name]) for name in truth) / len(truth)
        recall = sum(right[name] / sizes[truth[name]] for name in truth) / len(truth)
        print(f"  {method:12}{precision:.3f} {recall:.3f} {2 * precision * recall / (precision + recall):.3f}  {len(found)} groups")


def score_ranking(documents: list[suggest.Document], queries: list[tuple[str, str, set[str]]], model: suggest.Model | None, **baselines) -> None:
    """Each query is its own id, its text and the right answers. A further baseline gives the same answers to all."""
    grams, words = suggest.Index(documents), suggest.Index(documents)
    words.vectorizer = TfidfVectorizer(sublinear_tf=True)
    words.vectors = words.vectorizer.fit_transform([one.text for one in documents])
    rankings = {name: [answers] * len(queries) for name, answers in baselines.items()}
    indexes = {"words": words, "characters": grams} | ({"with model": suggest.Index(documents, model)} if model else {})
    for name, index in indexes.items():
        rankings[name] = [[documents[n].id for n, _ in index.nearest(text) if documents[n].id != own] for own, text, _ in queries]
    print(f"  {len(queries)} texts against {len(documents)}; a right answer first, and among the first five")
    for name, ranking in rankings.items():
        hits = [sum(bool(right.intersection(one[:top])) for one, (*_, right) in zip(ranking, queries, strict=True)) for top in (1, 5)]
        print(f"  {name:12}{hits[0] / len(queries):.3f} {hits[1] / len(queries):.3f}")


def procedures(path: Path) -> list[tuple[dict, str]]:
    """Each described use of a technique in an ATT&CK bundle, and the id of that technique."""
    known, objects = {one.id for one in suggest.catalogue(path)}, json.loads(path.read_bytes())["objects"]
    current = [one for one in objects if not one.get("revoked") and not one.get("x_mitre_deprecated")]
    ids = {one["id"]: ref["external_id"] for one in current for ref in one.get("external_references", []) if ref.get("external_id") in known}
    uses = [one for one in current if one.get("relationship_type") == "uses" and one["target_ref"] in ids and one.get("description")]
    return [(one, ids[one["target_ref"]]) for one in uses]


def score_techniques(path: Path, model: suggest.Model | None) -> None:
    uses = procedures(path)
    queries = [("", suggest.CITATION_OR_TARGET.sub("", use["description"]), {technique}) for use, technique in uses]
    commonest = [name for name, _ in Counter(technique for _, technique in uses).most_common(5)]
    score_ranking(suggest.catalogue(path), queries, model, commonest=commonest)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--eset", type=Path, metavar="FOLDER", help="checkout of github.com/eset/malware-ioc")
    parser.add_argument("--attack", type=Path, metavar="FILE", help="bundle from github.com/mitre-attack/attack-stix-data")
    parser.add_argument("--unit42", type=Path, metavar="FOLDER", help="playbook_json of Unit 42's playbook_viewer, on which the cut was chosen")
    parser.add_argument("--daily", type=Path, metavar="FOLDER", help="checkout of github.com/executemalware/Malware-IOCs")
    parser.add_argument("--model", type=Path, metavar="FOLDER", help="as for suggest.py")
    arguments = parser.parse_args()
    sets = [(arguments.unit42, unit42), (arguments.daily, daily), (arguments.attack, cited), (arguments.eset, eset)]
    if not any(source for source, _ in sets):
        parser.error("name at least one set of data")
    model = suggest.Model(arguments.model) if arguments.model else None
    for source, read in sets:
        if not source:
            continue
        fixture, truth = read(source)
        if not truth:
            parser.error(f"{source} has no data of {read.__name__}; see --help")
        with tempfile.TemporaryDirectory() as folder:
            print(f"campaigns, {read.__name__}")
            score_campaigns(fixture.write(Path(folder)), truth)
            if read is eset:
                with opened(folder) as database:
                    reports = suggest.reports(database, len(truth), [])
                siblings = {name: {other for other in truth if other != name and truth[other] == truth[name]} for name in truth}
                print("similar reports, eset")
                score_ranking(reports, [(one.id, one.text, siblings[one.id]) for one in reports if siblings[one.id]], model)
    if arguments.attack:
        print("techniques")
        score_techniques(arguments.attack, model)


if __name__ == "__main__":
    main()

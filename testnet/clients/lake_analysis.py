#!/usr/bin/env python3
"""Tests campaigns.py and suggest.py on small lakes that need no hub."""

import contextlib
import io
import itertools
import json
import random
import tempfile
import unittest
import uuid
from pathlib import Path
from unittest.mock import patch

from lake_fixture import Fixture, marked

# isort: split
import campaigns
import numpy
import suggest
from inputs import opened
from scipy.cluster.hierarchy import fcluster, linkage
from sklearn.feature_extraction.text import TfidfVectorizer

LEFT_OUT = [
    {"hub": None},
    {"marking": marked("exercise:cresset")},
    *({"marking": marked(f'cresset:{limit}="x"')} for limit in ("sharing-groups", "classification", "identifier")),
]
TECHNIQUES = {"T1566": "Phishing messages with attachments", "T1486": "Data encrypted for ransom", "T1000": "Phishing attachments"}


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.folder, self.lake = Path(self.enterContext(tempfile.TemporaryDirectory())), Fixture()

    def written(self) -> str:
        return self.lake.write(self.folder / "lake")

    def call(self, script, *arguments) -> str:
        with patch("sys.argv", ["script", *map(str, arguments)]), contextlib.redirect_stdout(io.StringIO()) as out:
            script.main()
        return out.getvalue()


class Campaigns(Case):
    def events(self, method: str) -> list[dict]:
        out = self.folder / str(uuid.uuid4())
        self.call(campaigns, self.written(), out, "--method", method)
        return [json.loads(path.read_text())["Event"] for path in out.glob("*.json")]

    def test_one_value_does_not_chain_two_campaigns(self) -> None:
        for values in ("abc", "abcx", "defx", "def"):
            self.lake.add(values)
        shared = ["".join(one["value"] for one in event["Attribute"] if one["to_ids"]) for event in self.events("linkage")]
        self.assertEqual(sorted(shared), ["abc", "def"])
        self.assertEqual(len(self.events("components")), 1)

    def test_inputs_stand_beside_the_event_and_not_in_it(self) -> None:
        first, second, out = self.lake.add("ab"), self.lake.add("bc", object_version=1790000000), self.folder / "out"
        self.lake.add("z")
        self.call(campaigns, self.written(), out)
        event, inputs = sorted(out.iterdir())
        self.assertEqual((inputs.name, inputs.read_text()), (f"{event.name}.inputs", f"{first}@1\n{second}@1790000000\n"))
        self.assertNotIn(first, event.read_text())
        with self.assertRaises(SystemExit), contextlib.redirect_stderr(io.StringIO()) as error:
            self.call(campaigns, self.written(), out)
        self.assertIn("Delete it", error.getvalue())

    def test_linkage_agrees_with_scipy(self) -> None:
        for chance in map(random.Random, range(50)):
            pairs = [(*pair, chance.random() * (chance.random() < 0.3)) for pair in itertools.combinations(map(str, range(30)), 2)]
            labels = fcluster(linkage([1 - pair[2] for pair in pairs], "average"), 1 - campaigns.CUT, "distance")
            expected = {frozenset(map(str, numpy.flatnonzero(labels == label))) for label in labels}
            found = campaigns.average_linkage(pair for pair in pairs if pair[2])
            self.assertEqual(set(map(frozenset, found)), {group for group in expected if len(group) > 1})

    def test_similarities_agree_with_scikit_learn_and_common_terms_make_no_pairs(self) -> None:
        values = [[f"pair-{n // 2}", f"own-{n}"] for n in range(120)]
        techniques = [["T1059", f"T{1100 + n // 2}", *["T1003"] * (n % 3 > 0)] for n in range(120)]
        for own, tags in zip(values, techniques, strict=True):
            self.lake.add([*own, "everywhere"], tags)
        with opened(self.written()) as database:
            campaigns.find(database, "linkage")
            pairs = database.execute(campaigns.SIMILARITIES).fetchall()
        first, second = (TfidfVectorizer(analyzer=list).fit_transform(terms).toarray() for terms in (values, techniques))
        expected = (numpy.sqrt(first @ first.T) + second @ second.T) / 2
        numpy.testing.assert_allclose([pair[2] for pair in pairs], [expected[n, n + 1] for n in range(0, 120, 2)], atol=1e-8)

    def test_spellings_of_techniques(self) -> None:
        name = self.lake.add(tags=['misp-galaxy:mitre-attack-pattern="Phishing - T1566"', "attack.t1059.001", "ticket:T1234", "T12345"])
        self.lake.attribute(name, "link", "https://attack.mitre.org/techniques/T1003/001/")
        self.lake.attribute(name, "text", "T1486")
        with opened(self.written()) as database:
            found = sorted(row[0] for row in database.execute("SELECT technique FROM techniques").fetchall())
        self.assertEqual(found, ["T1003.001", "T1059.001", "T1486", "T1566"])

    def test_techniques_among_the_topics(self) -> None:
        name = self.lake.add(tags=["T1566"])
        self.lake.topic(name, "technique:T1059.001")
        self.lake.topic(name, "technique:T1486", "exercise:cresset")
        self.lake.topic(name, "malware:t1003")
        self.lake.topic(self.lake.add(tags=["derived:campaign"]), "technique:T1485")
        lake = self.written()
        query = "SELECT technique FROM techniques ORDER BY 1"
        with opened(lake) as database:
            self.assertEqual(database.execute(query).fetchall(), [("T1059.001",), ("T1566",)])
        (Path(lake) / "topics" / "part.parquet").unlink()
        with opened(lake) as database:
            self.assertEqual(database.execute(query).fetchall(), [("T1566",)])

    def test_all_that_was_compared_marks_the_event(self) -> None:
        first, second = self.lake.add("ab"), self.lake.add("ab")
        self.lake.rows["objects"][0] |= {"tags": '["T1566"]', "marking": marked("tlp:amber")}
        self.lake.attribute(second, "text", "T1486", "PAP:RED")
        self.lake.attribute(first, "domain", "unshared", "tlp:ex:chr", to_detect=True)
        self.lake.attribute(first, "comment", "not compared", "tlp:amber+strict")
        (event,) = self.events("linkage")
        self.assertEqual([tag["name"] for tag in event["Tag"]], ["tlp:amber", "PAP:RED", "tlp:ex:chr", "derived:campaign"])
        self.assertNotIn("unshared", str(event))
        (event,) = self.events("components")
        self.assertEqual([tag["name"] for tag in event["Tag"]], ["tlp:green", "PAP:GREEN", "derived:campaign"])

    def test_excluded_inputs(self) -> None:
        for cells in [{}, *LEFT_OUT]:
            self.lake.add("ab", ["T1566"], **cells)
        self.lake.add("ab", ["T1566", "derived:campaign"])
        self.lake.add("ab", ["T1566", "derived:suggestion"])
        self.assertEqual([self.events(method) for method in campaigns.METHODS], [[], []])

    def test_empty_and_missing_lakes(self) -> None:
        self.assertEqual([self.events(method) for method in campaigns.METHODS], [[], []])
        with self.assertRaisesRegex(SystemExit, "cresset connector lake export"):
            self.call(campaigns, self.folder / "absent", self.folder / "out")
        self.assertFalse((self.folder / "out").exists())


class Suggestions(Case):
    def setUp(self) -> None:
        super().setUp()
        self.attack = self.folder / "attack.json"
        objects = [
            {"type": "attack-pattern", "name": name, "external_references": [{"external_id": key}], "revoked": key == "T1000"}
            for key, name in TECHNIQUES.items()
        ]
        self.attack.write_text(json.dumps({"objects": objects}))
        self.asked = self.lake.add(title="Phishing wave against banks")

    def result(self, *options: str) -> dict:
        text = self.call(suggest, self.written(), self.asked, "--attack", self.attack, *options)
        self.assertTrue(text.replace("\n", "").isprintable())
        return json.loads(text)["results"][0]

    def test_reasons_and_markings(self) -> None:
        other = self.lake.add(title="Lures \x1b[2J\x9b\x7f\u202e")
        self.lake.attribute(other, "comment", "phishing at a bank", "tlp:amber")
        self.lake.add(title="zzz", marking=marked("PAP:RED"))
        result = self.result()
        self.assertEqual([(one["id"], one["words"][0], one["marking"][0]) for one in result["techniques"]], [("T1566", "phishing", "tlp:green")])
        self.assertEqual([(one["id"], one["marking"]) for one in result["reports"]], [(other, ["tlp:amber", "PAP:GREEN"])])
        self.assertEqual(result["marking"], ["tlp:amber", "PAP:GREEN"])

    def test_a_result_is_written_with_its_inputs(self) -> None:
        other, out = self.lake.add(title="Phishing at banks", object_version=7, marking=marked("tlp:amber")), self.folder / "out"
        self.assertEqual(self.result("--out", str(out))["inputs"], [f"{self.asked}@1", f"{other}@7"])
        file, inputs = sorted(out.iterdir())
        event = json.loads(file.read_text())["Event"]
        self.assertEqual(inputs.read_text().split(), [f"{self.asked}@1", f"{other}@7"])
        self.assertEqual([tag["name"] for tag in event["Tag"]], ["tlp:amber", "PAP:GREEN", "derived:suggestion"])
        self.assertEqual([one["value"] for one in event["Attribute"]], [f"proposed technique T1566: {TECHNIQUES['T1566']}"])
        self.assertNotIn(other, file.read_text())

    def test_a_stated_technique_is_not_proposed(self) -> None:
        self.lake.attribute(self.asked, "text", "T1566", "PAP:RED")
        result = self.result()
        self.assertEqual((result["techniques"], result["marking"]), ([], ["tlp:green", "PAP:RED"]))

    def test_erased_and_excluded_reports_leave_no_trace(self) -> None:
        self.lake.add(title="Phishing at banks")
        before = self.result()
        self.lake.add(title="Phishing of Jane Doe")
        self.assertNotEqual(self.result(), before)
        self.assertEqual(self.result("--newest", "2"), before)
        self.lake.rows["objects"].pop()
        for cells in LEFT_OUT:
            self.lake.add(title="Phishing wave", **cells)
        self.assertEqual(self.result(), before)

    def test_a_model_adds_its_z_scores(self) -> None:
        other = self.lake.add(title="zzz")
        with patch("suggest.Model") as model:
            model.return_value.embed = lambda text: numpy.array([1.0, 0.0] if "hishing" in text else [0.0, 1.0])
            result = self.result("--model", "folder")
        self.assertEqual([(one["id"], one["score"]) for one in result["techniques"]], [("T1566", 2), ("T1486", -2)])
        self.assertEqual([(one["id"], one["words"]) for one in result["reports"]], [(other, [])])

    def test_refusals(self) -> None:
        with self.assertRaisesRegex(SystemExit, "has no model"):
            self.result("--model", str(self.folder))
        with self.assertRaisesRegex(SystemExit, "Check the UUID"):
            self.call(suggest, self.written(), uuid.uuid4())
        for content in ("", "[]", '{"objects": [1]}', '{"objects": []}'):
            self.attack.write_text(content)
            with self.assertRaisesRegex(SystemExit, "Name a STIX bundle"):
                self.result()


if __name__ == "__main__":
    unittest.main()

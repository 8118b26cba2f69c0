#!/usr/bin/env python3
"""Proposes ATT&CK techniques and similar reports for objects of a lake, as JSON. It publishes nothing.

Give it a lake from `cresset connector lake export --training`. It needs DuckDB and scikit-learn: pip install duckdb scikit-learn
"""

import argparse
import json
import re
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import duckdb
import numpy
from inputs import (
    SUGGESTION,
    Derived,
    new_directory,
    opened,
    printable,
    strictest,
    versioned,
    write,
)
from sklearn.feature_extraction.text import TfidfVectorizer

NAMESPACE = uuid.UUID("b7d2e4c8-5a19-4f63-9c07-3e81a6f05d24")
# Of one report. With --newest, this bounds the memory that the vectors take.
CHARACTERS_MAX = 4000
REASONS_MAX = 5
TOKENS_MAX = 256
CITATION_OR_TARGET = re.compile(r"\(Citation: [^)]*\)|\(https?://[^)]*\)|</?code>")

REPORTS = f"""
WITH texts AS (
  SELECT object_uuid, left(string_agg(DISTINCT value, ' ' ORDER BY value), {CHARACTERS_MAX}) AS text, list(DISTINCT marking) AS markings
  FROM observables WHERE type IN ('text', 'comment') AND technique_in(value) = '' GROUP BY ALL
)
SELECT object_uuid, coalesce(title, ''), left(concat_ws(' ', title, text), {CHARACTERS_MAX}) AS whole, list_append(markings, marking)
FROM objects LEFT JOIN texts USING (object_uuid) WHERE regexp_matches(whole, '[\\pL\\pN]')
QUALIFY row_number() OVER (ORDER BY shared_at DESC, object_uuid) <= $newest OR list_contains($asked, object_uuid)
ORDER BY object_uuid
"""
STATED = "SELECT DISTINCT technique, marking FROM techniques WHERE object_uuid = ?"


@dataclass(frozen=True)
class Document:
    """A report, or a technique, which has no markings."""

    id: str
    title: str
    text: str
    markings: list[str]


class Model:
    """A model for sentence embeddings with mean pooling, from a local folder. Nothing is downloaded."""

    def __init__(self, folder: Path) -> None:
        advice = "Name a folder with the tokenizer.json and onnx/model.onnx of a model for sentence embeddings."
        tokenizer, network = folder / "tokenizer.json", folder / "onnx" / "model.onnx"
        if not (tokenizer.is_file() and network.is_file()):
            raise SystemExit(f"{printable(folder)} has no model. {advice}")
        try:
            import onnxruntime
            import tokenizers
        except ImportError:
            raise SystemExit("--model needs two more libraries: pip install onnxruntime 'tokenizers>=1'") from None
        try:
            settings = tokenizers.Tokenizer.from_file(str(tokenizer))
            settings.padding, settings.truncation = None, tokenizers.Truncation(max_length=TOKENS_MAX)
            self.tokenizer = settings.compile()
            onnxruntime.disable_telemetry_events()
            self.session = onnxruntime.InferenceSession(str(network), providers=["CPUExecutionProvider"])
            self.embed("a trial")
        except Exception as error:  # noqa: BLE001 - neither library has a narrower base for its errors.
            raise SystemExit(f"cannot use the model in {printable(folder)}: {printable(error)}\n{advice}") from None

    def embed(self, text: str) -> Any:
        """A vector of length 1."""
        ids = numpy.array([self.tokenizer.encode(text).ids], dtype=numpy.int64)
        given = {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)}
        tokens = self.session.run(None, {one.name: given[one.name] for one in self.session.get_inputs()})[0][0]
        vector = tokens.mean(axis=0)
        return vector / numpy.sqrt(vector @ vector)


def z_scores(scores: Any) -> Any:
    return (scores - scores.mean()) / (scores.std() or 1)


class Index:
    """TF-IDF vectors of documents over character 3- to 5-grams, in memory only."""

    def __init__(self, documents: list[Document], model: Model | None = None) -> None:
        self.documents, self.model = documents, model
        self.embeddings = numpy.array([model.embed(document.text) for document in documents] if model else [])
        self.vectorizer = TfidfVectorizer(analyzer="char_wb", ngram_range=(3, 5), sublinear_tf=True)
        self.vectors = self.vectorizer.fit_transform([document.text for document in documents])

    def nearest(self, text: str) -> Iterator[tuple[int, float]]:
        """Numbers and scores of documents, the best first: by cosine if it is above 0, or with a model by the sum of z-scores."""
        scores = self.vectors @ self.vectorizer.transform([text]).toarray()[0]
        if self.model:
            scores = z_scores(scores) + z_scores(self.embeddings @ self.model.embed(text))
        order = (-scores).argsort(kind="stable")
        return ((int(number), float(scores[number])) for number in order if self.model or scores[number] > 0)

    def reasons(self, text: str, number: int) -> list[str]:
        """The words of the text whose n-grams add most to its cosine with a document."""
        words = sorted({word.strip(".,;:!?()[]\"'") for word in text.lower().split()})
        parts = self.vectorizer.transform([text]).multiply(self.vectors[number]).toarray()[0]
        shares = self.vectorizer.transform(words).sign() @ parts
        return [words[place] for place in (-shares).argsort(kind="stable")[:REASONS_MAX] if shares[place] > 0]

    def propose(self, report: Document, skipped: set[str], markings: list[str], top: int) -> list[dict[str, object]]:
        """The best documents for a report, under the markings of both and the further ones given."""
        found: list[dict[str, object]] = []
        for number, score in self.nearest(report.text):
            if len(found) == top:
                break
            if (one := self.documents[number]).id not in skipped:
                marking, words = strictest(report.markings + one.markings + markings), self.reasons(report.text, number)
                found.append({"id": one.id, "title": one.title, "score": round(score, 3), "words": words, "marking": marking})
        return found


def catalogue(path: Path) -> list[Document]:
    """The current techniques of an ATT&CK bundle."""
    advice = "Name a STIX bundle of ATT&CK, such as enterprise-attack.json from https://github.com/mitre-attack/attack-stix-data."
    try:
        techniques = [
            Document(reference["external_id"], one["name"], CITATION_OR_TARGET.sub("", one["name"] + " " + one.get("description", "")), [])
            for one in json.loads(path.read_bytes())["objects"]
            if one["type"] == "attack-pattern" and not one.get("revoked") and not one.get("x_mitre_deprecated")
            for reference in one.get("external_references", [])
            if re.fullmatch(r"T\d{4}(\.\d{3})?", reference.get("external_id", ""))
        ]
    except OSError as error:
        raise SystemExit(f"cannot read {printable(path)}: {error.strerror}. {advice}") from None
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        raise SystemExit(f"{printable(path)} is not a STIX bundle. {advice}") from None
    if not any(technique.text.strip() for technique in techniques):
        raise SystemExit(f"{printable(path)} has no techniques. {advice}")
    return techniques


def reports(database: duckdb.DuckDBPyConnection, newest: int, asked: list[str]) -> list[Document]:
    """The newest objects that have any text, and those asked for."""
    return [Document(*row) for row in database.execute(REPORTS, {"newest": newest, "asked": asked}).fetchall()]


def derived(result: dict[str, Any]) -> Derived:
    """The proposed techniques of a result. Its similar reports are inputs only, which a recipient may not have."""
    values = {("text", f"proposed technique {one['id']}: {one['title']}"): False for one in result["techniques"]}
    title = f"Suggestions for: {result['title'] or 'an untitled report'}"
    return Derived(uuid.uuid5(NAMESPACE, result["id"]), title, [*result["marking"], SUGGESTION], values, result["inputs"])


def positive(text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) < 10**9:
        raise argparse.ArgumentTypeError(f"give a whole number from 1 to 999999999, not {text!r}")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("lake", help="directory of a lake with training tables")
    parser.add_argument("objects", nargs="+", type=uuid.UUID, metavar="UUID", help="object to make proposals for")
    parser.add_argument("--attack", type=Path, metavar="FILE", help="STIX bundle of ATT&CK; without it, only reports are proposed")
    parser.add_argument("--top", type=positive, default=5, metavar="N", help="proposals of each kind (default: %(default)s)")
    parser.add_argument("--newest", type=positive, default=10_000, metavar="N", help="reports to compare with (default: %(default)s)")
    parser.add_argument("--model", type=Path, metavar="FOLDER", help="also rank by this ONNX model for sentence embeddings")
    parser.add_argument("--out", type=new_directory, metavar="DIRECTORY", help="also write each result as an event for `cresset publish`")
    arguments = parser.parse_args()
    model = Model(arguments.model) if arguments.model else None
    asked = list(dict.fromkeys(map(str, arguments.objects)))
    techniques = Index(catalogue(arguments.attack), model) if arguments.attack else None
    with opened(arguments.lake) as database:
        known = {report.id: report for report in reports(database, arguments.newest, asked)}
        stated = {name: database.execute(STATED, [name]).fetchall() for name in asked}
        versions = versioned(database, known)
    if missing := [name for name in asked if name not in known]:
        raise SystemExit(
            f"the lake has no usable text of {', '.join(missing)}. Check the UUID, and export again if the object is new. "
            "Exercises, anonymous sources, derived events, and objects with a sharing group or classification are left out."
        )
    similar = Index(list(known.values()), model)
    results: list[dict[str, Any]] = []
    for name in asked:
        report, ids, markings = known[name], {row[0] for row in stated[name]}, [row[1] for row in stated[name]]
        proposed = techniques.propose(report, ids, markings, arguments.top) if techniques else []
        others = similar.propose(report, {name}, [], arguments.top)
        markings += report.markings + [json.dumps(other["marking"]) for other in others]
        inputs = [versions[name], *(versions[str(other["id"])] for other in others)]
        about: dict[str, Any] = {"id": name, "title": report.title, "marking": strictest(markings), "inputs": inputs}
        results.append(about | {"techniques": proposed, "reports": others})
    if arguments.out:
        write(arguments.out, map(derived, results))
    # All but printable ASCII is escaped, so no report can control a terminal.
    print(json.dumps({"compared": len(known), "results": results}, indent=1, ensure_ascii=True))


if __name__ == "__main__":
    main()

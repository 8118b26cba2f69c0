"""CSAF tools of others use two hubs: Secvisogram's validator, the downloader csaf-cli, and GnuPG.

usage: csaf_clients.py TOOLS    the folder that .ci/csaf-tools prints
"""

import json
import os
import re
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path

from harness import Hub, eventually, hubs, program

HERE = Path(__file__).resolve().parent
CORPUS = Path(os.environ.get("CRESSET_TEST_DATA", HERE.parents[2] / "shared")) / "corpus/csaf"
SAMPLE = HERE.parent / "samples/advisory.json"
TOOLS = Path(sys.argv[1])
# Files of the suite on which the pinned validator contradicts the verdict of OASIS.
VALIDATOR_FAULTS = {"6-1-14-12", "6-1-16-16", "6-1-16-17", "6-1-26-04"}


def run(*command: str | Path, **environment: str) -> str:
    done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command[:2]}: {done.stdout} {done.stderr}"
    return done.stdout + done.stderr


def their_verdicts(files: list[Path]) -> dict[Path, set[str]]:
    verdicts = json.loads(run("node", HERE / "csaf_verdicts.mjs", TOOLS, *files))
    return {Path(file): set(failed) for file, failed in verdicts.items()}


def our_verdict(hub: Hub, file: Path) -> set[str]:
    command = [program("cresset"), "--config", hub.config, "publish", "--dry-run", "--label", "clear", file]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    output = " ".join((done.stdout + done.stderr).split())
    if "invalid CSAF" in output:
        return set(re.findall(r"(schema|6\.1[.0-9]+) at ", output))
    assert done.returncode == 0, f"{file}: {output}"
    return set()


def validator_agrees(hub: Hub) -> None:
    suite = CORPUS / "suite20-mandatory"
    tests = [test for test in json.loads((suite / "testcases.json").read_text())["tests"] if test["group"] == "mandatory"]
    # Per file: its test, whether that fails, and whether the file is valid.
    cases = {
        suite / case["name"]: (test["id"], kind == "failures", case["valid"])
        for test in tests
        for kind in ("failures", "valid")
        for case in test.get(kind, [])
    }

    def against_oasis(verdicts: dict[Path, set[str]]) -> set[str]:
        wrong = (file for file, (test, *expected) in cases.items() if [test in verdicts[file], not verdicts[file]] != expected)
        return {file.stem.split("-2021-")[1] for file in wrong}

    ours = {file: our_verdict(hub, file) for file in cases}
    assert not against_oasis(ours), against_oasis(ours)
    theirs = against_oasis(their_verdicts(list(cases)))
    assert theirs == VALIDATOR_FAULTS, theirs
    refused = sum(bool(failed) for failed in ours.values())
    print(f"the hub refuses {refused} and accepts {len(cases) - refused} of {len(cases)} files, all as OASIS expects")
    print(f"validator: agrees on {len(cases) - len(theirs)}, and contradicts OASIS on {sorted(theirs)}")


def get(hub: Hub, path: str, key: str = "") -> str:
    request = urllib.request.Request(hub.url + path, headers={"Authorization": key} if key else {})
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}),
        urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=hub.certificate)),
    )
    with opener.open(request) as response:
        return str(response.read().decode())


def is_public(hub: Hub, count: int) -> bool:
    try:
        return len(get(hub, "/.well-known/csaf/white/index.txt").split()) == count
    except OSError:
        return False


def downloader_verifies(hub: Hub, folder: Path, count: int) -> list[Path]:
    metadata = re.findall(r"^CSAF: (.*)$", get(hub, "/.well-known/security.txt"), re.MULTILINE)[0]
    folder.mkdir()
    run(TOOLS / "bin/csaf", "sync", "--no-xattrs", "-d", folder, metadata, SSL_CERT_FILE=hub.certificate, NO_PROXY="*")
    by_name: dict[str, list[Path]] = {}
    for file in folder.glob("**/2???/*.json"):
        by_name.setdefault(file.name, []).append(file)
    # One copy from the feed and one from the directory.
    assert len(by_name) == count and all(len(copies) == 2 for copies in by_name.values()), by_name
    files = [copies[0] for copies in by_name.values()]
    key = folder / "key.asc"
    key.write_text(get(hub, "/.well-known/csaf/openpgp.asc"))
    run("gpg", "--homedir", folder, "--dearmor", key)
    for file in files:
        run("gpgv", "--keyring", f"{key}.gpg", f"{file}.asc", file)
    print(f"csaf-cli: fetched and verified {count} advisories; gpgv accepts each signature")
    return files


def main() -> None:
    examples = sorted((CORPUS / "examples20/csaf_2.0/examples/csaf").glob("**/*.json"))
    with hubs("analyst@cert.example --kind person --cleared") as (austria, luxembourg, folder):
        validator_agrees(austria)
        austria.run("publish", "--label", "clear", SAMPLE, *examples)
        luxembourg.act("configure", "[csaf_provider]\npublic = true\n")
        eventually("the public provider", lambda: is_public(luxembourg, len(examples)))
        files = downloader_verifies(luxembourg, folder / "mirror", len(examples))

        served = {it["document"]["tracking"]["id"]: it for it in (json.loads(file.read_text()) for file in files)}
        for file in examples:
            original = json.loads(file.read_text())
            original["document"].setdefault("distribution", {}).setdefault("tlp", {"label": "WHITE"})
            assert served[original["document"]["tracking"]["id"]] == original, f"{file.name} has changed"
        key = luxembourg.keys["analyst@cert.example"]
        redacted = folder / "redacted.json"
        redacted.write_text(get(luxembourg, "/csaf/green/2026/excert-2026-0042.json", key))
        assert "red-canary" not in redacted.read_text()
        assert not any(their_verdicts([redacted, *files]).values())
        print(f"{len(examples)} examples crossed two hubs unchanged; the validator accepts all that is served")

        source = f'name = "lu"\nurl = "{luxembourg.url}"\nca = "{luxembourg.certificate}"\nnetworks = ["127.0.0.0/8"]\n'
        austria.act("configure", f"[[csaf]]\n{source}")
        expected = rf"fetched advisories.*skipped\W+{len(examples)}\W+failed\W+0"
        eventually("the fetcher", lambda: re.search(expected, austria.log.read_text()))
        print("fetcher: verified the other hub's files, and left the operator's advisories alone")


if __name__ == "__main__":
    main()

"""The command on bundles that real hubs of the first release exported."""

import json
import subprocess
import sys
import tarfile
import tempfile
import unittest
from pathlib import Path

from cresset_verify.bundle import Bundle
from cresset_verify.sources import Directory

RELEASE = Path(__file__).parents[3] / "testnet/releases/cb76ec7/files.tar.gz"


class Command(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        subprocess.run(["tar", "-xzf", RELEASE, "-C", self.folder, "./bundles"], check=True)
        self.bundles = sorted(self.folder.glob("bundles/*"))
        self.consortium = Bundle(Directory(self.bundles[0])).manifest.consortium.hex()

    def run_on(self, *bundles):
        options = ["--consortium", self.consortium, "--confirmed-by", "any", "--json"]
        command = [sys.executable, "-m", "cresset_verify", *bundles, *options]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def test_honest_bundles_are_witnessed_and_a_changed_one_is_invalid(self):
        honest = self.run_on(*self.bundles)
        self.assertEqual((honest.returncode, json.loads(honest.stdout)["verdict"]), (0, "WITNESSED"))
        (self.bundles[0] / "roster/00000001.cbor").write_bytes(b"")
        self.assertEqual(self.run_on(*self.bundles).returncode, 40)

    def test_both_other_states_are_a_majority(self):
        command = [sys.executable, "-m", "cresset_verify", self.bundles[0], "--consortium", self.consortium]
        majority = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual(majority.returncode, 0)
        self.assertIn("2 of 2 other Member States", majority.stdout)
        for log in json.loads(self.run_on(*self.bundles).stdout)["logs"]:
            self.assertEqual((log["states_needed"], log["other_states"]), (1, 2))
            self.assertIsInstance(log["confirmed_until"], int)

    def test_the_wheel_installs_a_working_command(self):
        subprocess.run([Path(__file__).parents[3] / "deploy/package/wheel.py", self.folder], check=True)
        target = self.folder / "installed"
        install = [sys.executable, "-m", "pip", "install", "--no-index", "--no-deps", "--no-compile", "--target", target]
        subprocess.run([*install, *self.folder.glob("*.whl")], check=True, capture_output=True)
        command = [target / "bin/cresset-verify", self.bundles[0], "--consortium", self.consortium]
        self.assertIn(b"WITNESSED", subprocess.check_output(command, env={"PYTHONPATH": target}))

    def test_an_archive_counts_like_its_directory_and_a_damaged_one_gets_no_verdict(self):
        archive = self.folder / "at.tar"
        with tarfile.open(archive, "w") as tar:
            tar.add(self.bundles[0], "at")
        self.assertEqual(self.run_on(archive, *self.bundles[1:]).stdout, self.run_on(*self.bundles).stdout)
        archive.write_bytes(archive.read_bytes()[:9000])
        for path in (archive, self.folder / "absent"):
            result = self.run_on(path)
            self.assertEqual((result.returncode, result.stdout), (2, ""), result.stderr)

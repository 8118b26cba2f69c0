"""Real Cargo, configured as by `make setup`, builds a stand-in for AWS-LC that reports what its build script was given."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BUILD_SCRIPT = """fn main() {
    let is_quick = std::env::var_os("AWS_LC_SYS_NO_JITTER_ENTROPY").is_some();
    println!("cargo::rustc-env=KIND={}", if is_quick { "quick" } else { "shipped" });
    println!("cargo::rerun-if-changed=build.rs");
}"""


class Profiles(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="a checkout ")))
        for folder in (".ci", ".cargo"):
            shutil.copytree(ROOT / folder, self.root / folder, ignore=shutil.ignore_patterns("local.toml"))
        (self.root / "Cargo.toml").write_text('[package]\nname = "aws-lc-sys"\nedition = "2024"\n')
        (self.root / "build.rs").write_text(BUILD_SCRIPT)
        (self.root / "src").mkdir()
        (self.root / "src/main.rs").write_text('fn main() { print!(env!("KIND")) }')
        self.configure()

    def configure(self, *arguments):
        self.call(".ci/cargo/configure", *arguments, CARGO_TARGET_DIR=str(self.root / "shared")).check_returncode()

    def call(self, *command, **variables):
        environment = {name: value for name, value in os.environ.items() if name not in ("CARGO_TARGET_DIR", "CARGO_INCREMENTAL", "CI")}
        return subprocess.run(command, cwd=self.root, env=environment | variables, capture_output=True, text=True, check=False)

    def test_plain_cargo_gets_the_directory_and_the_shortcuts_of_make(self):
        self.assertEqual(self.call("cargo", "run").stdout, "quick")
        self.assertTrue((self.root / "shared/debug/aws-lc-sys").exists())

    def test_an_editor_with_a_wrapper_of_its_own_gets_them_too(self):
        self.assertEqual(self.call("cargo", "run", RUSTC_WRAPPER="env").stdout, "quick")

    def test_optimised_and_installed_programs_get_no_shortcut(self):
        self.assertEqual(self.call("cargo", "run").stdout, "quick")
        self.assertEqual(self.call("cargo", "run", "--release").stdout, "shipped")

        self.call("cargo", "install", "--offline", "--path", ".", "--root", "prefix").check_returncode()
        self.assertEqual(self.call("prefix/bin/aws-lc-sys").stdout, "shipped")

    def test_an_optimised_build_refuses_a_shortcut_from_the_shell(self):
        for variable in ("AWS_LC_SYS_NO_JITTER_ENTROPY", "JEMALLOC_OVERRIDE", "ROCKSDB_LIB_DIR"):
            done = self.call("cargo", "build", "--release", **{variable: "1"})
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(f"hint: unset {variable}", done.stderr)

    def test_the_choice_of_incremental_compilation_lasts_until_it_is_changed(self):
        with (self.root / "Cargo.toml").open("a") as manifest:
            manifest.write("[profile.dev]\nincremental = false\n")

        self.configure("yes")
        self.configure()
        self.assertIn("incremental=", self.call("cargo", "build", "--verbose").stderr)

        self.configure("no")
        output = self.call("cargo", "build", "--verbose").stderr
        self.assertIn("Compiling", output)
        self.assertNotIn("incremental=", output)

"""The selection of jobs, and the runner on a table of stubs."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

CI = Path(__file__).resolve().parent.parent
STUB_JOBS = """
job_names=()
job late   hubs   always "" "echo ran late"
job broken hubs   1      "" "false"
job early  source always "" "echo ran early"
"""


def run(script, *arguments, **variables):
    environment = {"PATH": os.environ["PATH"], "HOME": os.environ["HOME"]} | variables
    return subprocess.run([script, *arguments], env=environment, capture_output=True, text=True, check=False)


class Rotation(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.plans = [set(run(CI / "run", "--plan", CRESSET_TURN=str(turn)).stdout.split()) for turn in range(72)]

    def test_every_job_has_a_turn(self):
        self.assertEqual(set.union(*self.plans), set(run(CI / "run", "--list").stdout.split()))

    def test_the_essential_jobs_never_rotate(self):
        essential = {"lint", "clippy", "deny", "test", "slow-tests", "postgres-store", "canaries", "guides"}
        self.assertLessEqual(essential, set.intersection(*self.plans))

    def test_every_long_scenario_has_a_turn_in_which_its_job_runs(self):
        def scenarios(turn):
            output = run(CI / "scenarios", "long", CRESSET_TURN=str(turn), CRESSET_BIN="/nonexistent").stdout
            return {line for line in output.splitlines() if line.startswith("== scenario") and "FAILED" not in line}

        reached = [scenarios(turn) for turn, plan in enumerate(self.plans) if "long-scenarios" in plan]
        self.assertEqual({len(one) for one in reached}, {1})
        self.assertEqual(set.union(*reached), scenarios("all"))


class Check(unittest.TestCase):
    def plan(self, *paths):
        lines = run(CI / "check", "--plan", *paths).stdout.splitlines()
        return {kind: set(names.split()) for kind, names in (line.split(": ") for line in lines)}

    def test_an_edit_of_the_hub_runs_its_tests_the_model_and_the_frozen_releases(self):
        plan = self.plan("crates/hub/src/lib.rs")
        self.assertEqual(plan["crates"], {"hub", "node", "testnet"})
        self.assertEqual((plan["jobs"], plan["scenarios"]), ({"lint", "model"}, {"restrictions"}))
        self.assertEqual(plan["clippy"], {"hub"})

    def test_a_page_needs_no_build_unless_it_has_commands(self):
        self.assertEqual(self.plan("docs/limits.md"), {"jobs": {"lint"}})
        self.assertEqual(self.plan("docs/guides/search.md")["guides"], {"search.md"})

    def test_every_selected_job_exists(self):
        paths = subprocess.check_output(["git", "ls-files", "*.toml", "*.js", "*.steps", "Makefile"], cwd=CI.parent, text=True)
        self.assertLessEqual(self.plan(*paths.split())["jobs"], set(run(CI / "run", "--list").stdout.split()))


class Steps(unittest.TestCase):
    def test_a_step_keeps_its_result_when_bash_has_forgotten_its_process(self):
        # A bare `wait` makes Bash forget all statuses, as a reused process id does for one.
        script = "cd $1/..; . .ci/steps.bash; step_beside good true; step_beside bad false; wait; finish"
        result = run("bash", "-c", script, "steps", CI)
        self.assertEqual((result.returncode, result.stdout.splitlines()[-1]), (1, "failed: bad"))

    def test_the_end_of_the_log_says_where_a_step_failed(self):
        bad = "sh -c 'echo the cause; echo part: FAILED; seq 100; false'"
        result = run("bash", "-c", f"cd $1/..; . .ci/steps.bash; step_beside bad {bad}; step_beside long seq 500; finish", "steps", CI)
        self.assertIn("== where bad failed\nthe cause\npart: FAILED\n", result.stdout[-300:])


class Runner(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(CI, self.root / ".ci")
        with (self.root / ".ci/jobs.bash").open("a") as table:
            table.write(STUB_JOBS)

        (self.root / "Makefile").write_text("setup programs softtoken:\n\t@true\n")
        for stub in (".ci/setup", ".ci/source-times", "testnet/cluster/tokens", "testnet/softtoken/build.sh"):
            (self.root / stub).parent.mkdir(parents=True, exist_ok=True)
            (self.root / stub).write_text("#!/bin/sh\n")
            (self.root / stub).chmod(0o755)
        self.script = self.root / ".ci/run"

    def test_a_run_keeps_the_order_of_stages_and_names_what_it_left_out(self):
        done = run(self.script, CRESSET_TURN="0")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertRegex(done.stdout, r"(?s)ran early.*== build.*ran late.*jobs left out: broken\n")

    def test_only_a_late_run_takes_a_shard_and_each_shard_has_a_turn(self):
        for turn, shard in (("0", "1/3"), ("9", "2/3"), ("18", "3/3")):
            self.assertIn(f"CRESSET_SHARD={shard}", run(self.script, CRESSET_TURN=turn, CRESSET_BUILD_MINUTES="0").stdout)
        for done in (run(self.script, CRESSET_TURN="0"), run(self.script, "late", CRESSET_BUILD_MINUTES="0")):
            self.assertIn("ran late", done.stdout)
            self.assertNotIn("CRESSET_SHARD", done.stdout)

    def test_a_job_that_fails_in_the_background_fails_the_run(self):
        done = run(self.script, "--all")
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stdout, r"(?s)ran late.*jobs left out: none.*failed: broken\n")

    def test_a_failed_build_fails_the_run_before_any_hub_starts(self):
        (self.root / "Makefile").write_text("setup:\n\t@true\n")
        done = run(self.script, "late")
        self.assertEqual(done.returncode, 1)
        self.assertNotIn("ran late", done.stdout)

    def test_a_mistyped_job_or_turn_runs_nothing(self):
        for done in (run(self.script, "early", "erly"), run(self.script, CRESSET_TURN="first")):
            self.assertEqual((done.returncode, done.stdout), (2, ""))

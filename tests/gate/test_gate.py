"""Tests scripts/test-release and scripts/bench-write in a repository of their own, whose targets only do what a test has prepared."""

import fcntl
import json
import os
import runpy
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).parents[2] / "scripts"
SUITES = list(runpy.run_path(str(SCRIPTS / "test-release"))["SUITES"])
RESULTS = "tests/gate/results.json"
MAKEFILE = """\
Makefile: ;
help-all:
\t@cat .cache/help
%:
\t@echo $@ >>.cache/calls
\t@[ ! -f .cache/$@.sh ] || . .cache/$@.sh
\t$(if $(findstring n,$(firstword -$(MAKEFLAGS))),$(info $(file <.cache/commands)))
"""
# The only ignored test is cluster::long.
CARGO = """case "$*" in *"--run-ignored only" | *" cluster::") echo "lockgate-e2e::e2e cluster::long" ;; esac"""


class Repository(unittest.TestCase):
    script: str

    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write("Makefile", MAKEFILE)
        self.write(".gitignore", ".cache\n")
        self.write("docs/figures.tsv", "old\n")
        self.write("tests/gate/test_gate.py", "")
        self.write(".cache/cargo", f"#!/bin/sh\n{CARGO}").chmod(0o755)
        self.write("scripts/figures", "#!/bin/sh\necho tables written").chmod(0o755)
        shutil.copy(SCRIPTS / self.script, self.root / "scripts")
        self.write(".cache/help", "".join(f"{suite}\ttext\n" for suite in SUITES))
        self.write(".cache/commands", "make test-part\ncargo nextest run --run-ignored all \\\n cluster::\n")
        self.prepare("test-long", "printf '        PASS [  12.345s] (1/1) lockgate-e2e::e2e %s\\n' cluster::long cluster::short")
        self.git("init")
        self.first_commit = self.commit()

    @property
    def cache(self) -> Path:
        return self.root / ".cache"

    def write(self, name: str, text: str) -> Path:
        file = self.root / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def read(self, name: str) -> str:
        return (self.root / name).read_text()

    def git(self, *arguments: str) -> str:
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        return subprocess.run(["git", *identity, *arguments], cwd=self.root, check=True, capture_output=True, text=True).stdout

    def commit(self) -> str:
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--no-verify", "--message", "Change")
        return self.git("rev-parse", "HEAD")[:8]

    def change_machine(self) -> None:
        """Commits, and continues in a clone that has neither the history nor the scripts' cache."""
        self.commit()
        clone = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.git("clone", "--depth=1", self.root.as_uri(), str(clone))
        shutil.copytree(self.cache, clone / ".cache", ignore=shutil.ignore_patterns(self.script))
        self.root = clone

    def prepare(self, target: str, script: str) -> None:
        self.write(f".cache/{target}.sh", script)

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        self.write(".cache/calls", "")
        environment = os.environ | {"PATH": f"{self.cache}:{os.environ['PATH']}", "MAKEFLAGS": ""}
        command = [str(self.root / "scripts" / self.script), *arguments]
        return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0)

    def expect(self, status: int, text: str, *arguments: str) -> list[str]:
        """Runs the script, and returns the targets that it has started."""
        process = self.start(*arguments)
        self.assertIn(text, process.communicate(timeout=120)[0])
        self.assertEqual(process.returncode, status)
        return self.read(".cache/calls").split()


class BenchTest(Repository):
    script = "bench-write"

    def test_killed_run_continues_on_another_machine(self) -> None:
        self.prepare("bench-small", 'echo small >>"$LOCKGATE_FIGURES"')
        self.prepare("bench-mirror", 'echo half >"$LOCKGATE_FIGURES"; kill -KILL 0')
        self.expect(-9, "")
        self.change_machine()
        self.prepare("bench-mirror", 'echo mirror >>"$LOCKGATE_FIGURES"')
        self.assertEqual(self.expect(0, f": measured on {self.first_commit}"), ["bench-mirror", "bench-share-groups"])
        self.assertEqual(self.read("docs/figures.tsv"), "old\nsmall\nmirror\n")

    def test_failed_step_is_repeated_alone_and_a_finished_run_starts_again(self) -> None:
        self.prepare("bench-small", 'echo half >"$LOCKGATE_FIGURES"; exit 1')
        targets = self.expect(1, "These steps have failed")
        self.assertEqual(self.read("docs/figures.tsv"), "old\n")
        self.prepare("bench-small", "")
        self.assertEqual(self.expect(0, "tables written"), ["bench-small"])
        self.assertEqual(self.git("status", "--porcelain"), "")
        self.assertEqual(self.expect(0, "tables written"), targets)


class GateTest(Repository):
    script = "test-release"

    def test_second_run_repeats_only_what_has_failed(self) -> None:
        self.prepare("fuzz", "exit 1")
        self.assertEqual(self.expect(1, "| fuzz | failed |"), SUITES)
        self.prepare("fuzz", "")
        self.assertEqual(self.expect(0, "| fuzz | failed |", "--without", "fuzz"), [])
        self.assertEqual(self.expect(0, "All suites have passed", "--keep"), ["fuzz"])
        self.assertEqual(json.loads(self.read(RESULTS))["test-long"]["tests"], ["cluster::long"])

    def test_results_outlast_the_docs_and_the_machine(self) -> None:
        self.prepare("lab", "echo new | tee README.md docs/page.md")
        self.expect(0, "| lab | passed |", "lab")
        self.change_machine()
        self.assertEqual(self.expect(0, f"| {self.first_commit} |", "lab"), [])
        self.assertEqual(self.expect(0, "| lab | passed |", "--again", "lab"), ["lab"])

    def test_results_before_a_fix_count_only_on_request(self) -> None:
        self.expect(0, "All suites have passed")
        self.write("broker/console/runbooks.md", "The program contains this file.")
        fix = self.commit()
        self.assertEqual(self.expect(0, f"| {fix} |", "lab"), ["lab"])
        self.assertEqual(self.expect(1, f"| {self.first_commit}, not the current code |", "--table"), [])
        self.assertEqual(self.expect(0, f"{len(SUITES) - 1} of them did not run on the current code", "--keep"), [])

    def test_change_during_a_suite_fails(self) -> None:
        self.prepare("lab", "touch new")
        self.expect(1, "| lab | code changed during the run |", "lab")

    def test_suite_gets_its_length(self) -> None:
        self.prepare("test-soak", '[ "$MINUTES" -lt 120 ]')
        self.expect(0, "| test-soak | passed |", "test-soak")

    def test_check_fails_above_the_budget(self) -> None:
        script = self.read("scripts/test-release")
        self.write("scripts/test-release", script.replace("\nSUITES = {", '\nSUITES = {"new": Suite(121),'))
        self.expect(1, "new has 121 minutes", "--check")
        self.write("scripts/test-release", script.replace("\nSUITES = {", '\nSUITES = {**dict.fromkeys("abcde", Suite(120)),'))
        self.expect(1, "but the budget is 600", "--check")

    def test_table_shows_a_suite_that_ran_over(self) -> None:
        self.expect(0, "| lab | passed | 0 |", "lab")
        results = json.loads(self.read(RESULTS))
        results["lab"]["seconds"] = 121 * 60
        self.write(RESULTS, json.dumps(results))
        self.expect(0, "| lab | passed | 121, over budget |", "--table", "lab")

    def test_only_suites_without_time_limits_run_at_once(self) -> None:
        with self.write(".cache/test-release/running", "").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
            self.expect(0, "| simulate | passed |", "simulate")
            process = self.start("lab")
            assert process.stdout
            self.assertIn("lab: waiting", process.stdout.readline())
            self.assertEqual(self.read(".cache/calls"), "")
        self.assertIn("| lab | passed |", process.communicate()[0])

    def test_skip_fails(self) -> None:
        self.prepare("lab", "echo '    SKIPPED: needs root'")
        self.expect(1, "| lab | skipped: needs root |", "lab")

    def test_ignored_test_that_no_suite_runs_fails(self) -> None:
        self.prepare("test-long", "")
        self.expect(1, "No suite runs these ignored tests:\ncluster::long")

    def test_ignored_test_that_no_suite_selects_fails_the_check(self) -> None:
        self.expect(0, "", "--check")
        (self.cache / "commands").write_text("cargo nextest run --run-ignored all other::\ncargo nextest run cluster::\n")
        self.expect(1, "No suite selects these ignored tests:\ncluster::long", "--check")

    def test_target_that_is_no_suite_fails(self) -> None:
        with (self.cache / "help").open("a") as targets:
            targets.write("test-part\ttext\ntest-new\ttext\n")
        self.expect(1, "differ: test-new", "--check")

    def test_uncommitted_files_are_refused(self) -> None:
        (self.root / "new").touch()
        self.assertEqual(self.expect(1, "Commit them"), [])


if __name__ == "__main__":
    unittest.main()

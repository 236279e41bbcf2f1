"""Tests scripts/test-release and scripts/bench-write in a repository of their own, whose targets only do what a test has prepared."""

import os
import runpy
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).parents[2] / "scripts"
SUITES = runpy.run_path(str(SCRIPTS / "test-release"))["SUITES"]
TARGETS = [command.split()[0] for commands in SUITES.values() for command in commands]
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
        self.write(".cache/cargo", f"#!/bin/sh\n{CARGO}").chmod(0o755)
        self.write("scripts/figures", "#!/bin/sh\necho tables written").chmod(0o755)
        shutil.copy(SCRIPTS / self.script, self.root / "scripts")
        self.write(".cache/help", "".join(f"{target}\ttext\n" for target in TARGETS))
        self.write(".cache/commands", "make test-part\ncargo nextest run --run-ignored all \\\n cluster::\n")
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
        self.prepare("bench-kafka", 'echo single >>"$LOCKGATE_FIGURES"')
        self.prepare("bench-mirror", 'echo half >"$LOCKGATE_FIGURES"; kill -KILL 0')
        self.expect(-9, "")
        self.change_machine()
        self.prepare("bench-mirror", 'echo mirror >>"$LOCKGATE_FIGURES"')
        targets = self.expect(0, f": measured on {self.first_commit}")
        self.assertEqual(targets[:2], ["bench-mirror", "bench-share-groups"])
        self.assertEqual(self.read("docs/figures.tsv"), "old\nsingle\nmirror\n")

    def test_failed_step_is_repeated_alone_and_a_finished_run_starts_again(self) -> None:
        self.prepare("bench-mirror", 'echo half >"$LOCKGATE_FIGURES"; exit 1')
        targets = self.expect(1, "These steps have failed")
        self.assertEqual(self.read("docs/figures.tsv"), "old\n")
        self.prepare("bench-mirror", "")
        self.assertEqual(self.expect(0, "tables written"), ["bench-mirror"])
        self.assertEqual(self.git("status", "--porcelain"), "")
        self.assertEqual(self.expect(0, "tables written"), targets)


class SuitesTest(Repository):
    script = "test-release"

    def test_failure_is_named_and_does_not_stop_the_others(self) -> None:
        self.prepare("fuzz", "exit 1")
        self.assertEqual(self.expect(1, 'make test-release ONLY="fuzz"'), TARGETS)

    def test_names_select_suites_and_targets(self) -> None:
        started = self.expect(0, "| machines | lab | passed |", "basics", "lab", "--without", "advisories")
        self.assertEqual(started, ["test-all", "test-slow", "check-macos", "lab"])

    def test_unknown_name_runs_nothing(self) -> None:
        self.assertEqual(self.expect(1, "The suites are: basics", "lab", "cloud"), [])

    def test_release_is_published_after_all_suites(self) -> None:
        workflow = (SCRIPTS.parent / ".github/workflows/release.yml").read_text()
        self.assertIn(f"suite: [{', '.join(SUITES)}]", workflow)
        self.assertIn("  publish:\n    needs: [build, test]\n", workflow)

    def test_suite_gets_its_length(self) -> None:
        self.prepare("test-soak", '[ "$MINUTES" -lt 120 ]')
        self.expect(0, "| test-soak | passed |", "test-soak")

    def test_skip_fails(self) -> None:
        self.prepare("lab", "echo '    SKIPPED: needs root'")
        self.expect(1, "| lab | skipped: needs root |", "lab")

    def test_ignored_test_that_no_suite_selects_fails_the_check(self) -> None:
        self.expect(0, "", "--check")
        (self.cache / "commands").write_text("cargo nextest run --run-ignored all other::\ncargo nextest run cluster::\n")
        self.expect(1, "No suite selects these ignored tests:\ncluster::long", "--check")

    def test_target_that_is_no_suite_fails(self) -> None:
        with (self.cache / "help").open("a") as targets:
            targets.write("test-part\ttext\ntest-new\ttext\n")
        self.expect(1, "differ: test-new", "--check")


if __name__ == "__main__":
    unittest.main()

"""The parts that the runners of JavaScript share."""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from ..model import HOOK, File, Outcome, Place, Result, Step, Suite, Test
from ..runner import REPORT, Runner, Unavailable, read_report, run

ENDINGS = {
    "fail": 'throw new Error("boom NAME");',
    "xfail": 'throw new Error("boom NAME");',
    "abort": 'process.kill(process.pid, "SIGABRT");',
    "exit0": "process.exit(0);",
    "exit1": "process.exit(1);",
    "syntax": "let = = ;",
}
HOOKS: dict[Place, tuple[Outcome, ...]] = {
    "before": HOOK,
    "after": HOOK,
    "import": (*HOOK, "syntax"),
    "setup": HOOK,
    "teardown": HOOK,
}


class JavaScript(Runner):
    probes: tuple[str, ...] = ("node --version", "npm --version")
    # The version to install, which is that of the tests in `front/flaky/node.rs`.
    version: str | None = None
    extension = "cjs"
    imports = 'const fs = require("node:fs");'
    shared_hooks = ("beforeAll", "afterAll")
    # The statement that skips a running test, whose function has the parameter `context`.
    skip = ""
    # What follows `it` for a form or an outcome.
    modifiers: Mapping[str, str] = {}

    def code(self, step: Step | None) -> str:
        if step is None:
            return ""
        ending = self.skip if step.outcome == "skip" else ENDINGS.get(step.outcome, "").replace("NAME", step.name)
        return f'step("{step.name}", {list(step.noise)}); {ending}'

    def header(self, trace: Path) -> str:
        return f"""{self.imports}
function step(name, noise) {{
  fs.appendFileSync("{trace}", name + " ");
  if (noise.length) process.stdout.write(Buffer.from(noise));
}}
"""

    def exit_hook(self, step: Step | None) -> str:
        return f'process.on("exit", () => {{ step("{step.name}", []); process.exitCode = 1; }});' if step else ""

    def test_source(self, test: Test) -> str:
        modifiers = {"ignore": ".skip", **self.modifiers}
        modifier = (".only" if test.is_only else "") + modifiers.get(test.form, modifiers.get(test.body.outcome, ""))
        # Jest and Mocha would take a parameter for a callback.
        parameter = "context" if test.body.outcome == "skip" and "context" in self.skip else ""
        source = f'it{modifier}("{test.name}", async function ({parameter}) {{ {self.code(test.body)} }});'

        for place, step in test.hooks.items():
            source = f"{place}Each(function () {{ {self.code(step)} }}); {source}"
        return f'describe("inner", () => {{ {source} }});' if test.hooks or test.form == "nested" else source

    def file_source(self, file: File) -> str:
        steps = zip(self.shared_hooks, (file.hooks.get("setup"), file.hooks.get("teardown")), strict=True)
        hooks = [f"{function}(function () {{ {self.code(step)} }});" for function, step in steps if step]
        lines = [self.exit_hook(file.hooks.get("exit")), self.code(file.hooks.get("import"))]
        lines += [f'describe("{file.name}", () => {{', *hooks, *map(self.test_source, file.tests), "});", ""]
        return "\n".join(lines)

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        files = {f"{each.name}.test.{self.extension}": self.file_source(each) for each in suite.files}
        return {"package.json": "{}\n", **{path: self.header(trace) + text for path, text in files.items()}}

    def prepare(self, directories: Sequence[Path], tools: Path) -> None:
        if self.version is None:
            return
        package = f"{self.name}@{self.version}"
        home = tools / package.replace("@", "-")
        receipt = home / "installed"
        if not receipt.exists():
            home.mkdir(parents=True, exist_ok=True)
            done = run(f"npm install --prefix . --no-audit --no-fund --ignore-scripts {package}".split(), home)
            if done.returncode != 0:
                raise Unavailable(f"cannot install {package}: {done.stderr.strip()}")
            receipt.touch()

        # Vite writes to `node_modules`, and a run can change only what is within its project.
        entries = [home / "node_modules/.bin", *(home / "node_modules").glob("[!.]*")]
        for directory in directories:
            (directory / "node_modules").mkdir()
            for entry in entries:
                (directory / "node_modules" / entry.name).symlink_to(entry)


def jest_results(directory: Path, statuses: Mapping[str, Result]) -> Iterable[tuple[str, Result]]:
    """Reads a report in the format of Jest, which Vitest has too."""
    for file in json.loads(read_report(directory / REPORT) or "{}").get("testResults", []):
        for test in file["assertionResults"]:
            if test["status"] in statuses:
                yield test["title"], statuses[test["status"]]

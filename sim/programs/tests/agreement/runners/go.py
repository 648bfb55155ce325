"""`go test`. A file is a package."""

import json
import re
from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, HOOK, Features, File, Result, Step, Suite, Test
from ..runner import Runner, hex_escaped

ENDINGS = {
    "fail": 't.Fatal("boom NAME")',
    "skip": 't.Skip("not today")',
    "abort": 'panic("boom NAME")',
    "exit0": "os.Exit(0)",
    "exit1": "os.Exit(1)",
    "syntax": "undefined()",
}
HEADER = """import ("os"; "testing")
func step(name, noise string) {
    trace, _ := os.OpenFile("TRACE", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
    trace.WriteString(name + " ")
    trace.Close()
    os.Stdout.WriteString(noise)
}"""

RESULT_LINE = re.compile(r"--- (PASS|FAIL|SKIP): (Test_k\d\d) \(")
RESULTS: dict[str, Result] = {"PASS": "passed", "FAIL": "failed", "SKIP": "skipped"}


def code(step: Step | None) -> str:
    if step is None:
        return ""
    ending = ENDINGS.get(step.outcome, "").replace("NAME", step.name)
    return f'step("{step.name}", "{hex_escaped(step.noise)}"); {ending}\n'


def test_source(test: Test) -> str:
    body = code(test.body)
    if test.form == "nested":
        body = f't.Run("outer", func(t *testing.T) {{ t.Run("inner", func(t *testing.T) {{ {body} }}) }})\n'
    if test.form == "parallel":
        subtests = [f't.Run("sub", func(t *testing.T) {{ t.Parallel(); {each} }})\n' for each in (body, "")]
        body = "t.Parallel()\n" + "".join(subtests)
    if after := test.hooks.get("after"):
        body = f"t.Cleanup(func() {{ {code(after)} }})\n{body}"
    return f"func Test_{test.name}(t *testing.T) {{\n{code(test.hooks.get('before'))}{body}}}"


def file_source(file: File, trace: Path) -> str:
    lines = [f"package {file.name}", HEADER.replace("TRACE", str(trace)), *map(test_source, file.tests)]
    if hook := file.hooks.get("import"):
        lines.append(f"func init() {{ {code(hook)} }}")
    if file.hooks.keys() - {"import"}:
        # After a failed test the program exits with 1 anyway, so nothing would show that the teardown has done so.
        teardown = code(file.hooks.get("teardown")).replace("os.Exit(1)", "os.Exit(1 + 2*code)")
        steps = f"{code(file.hooks.get('setup'))}code := m.Run()\n{teardown}"
        lines.append(f"func TestMain(m *testing.M) {{\n{steps}os.Exit(code)\n}}")
    return "\n".join(lines) + "\n"


class Go(Runner):
    name = "go"
    probes = ("go version",)
    is_compiled = True
    features = Features(
        outcomes=("pass", "fail", "skip", *CRASHES),
        forms=("nested", "parallel"),
        hooks={
            "before": (*HOOK, "skip"),
            "after": HOOK,
            "import": ("pass", "abort", "syntax"),
            "setup": ("pass", "abort", "exit1"),
            "teardown": ("pass", "abort", "exit1"),
        },
        imitations=(b"=== RUN   TestGhost\n", b"FAIL\n", b"panic: only a log\n", b"    a_test.go:1: text"),
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        files = {f"{file.name}/{file.name}_test.go": file_source(file, trace) for file in suite.files}
        return {"go.mod": "module sample\ngo 1.19\n", **files}

    def command(self, suite: Suite) -> list[str]:
        return ["go", "test", "-vet=off", "-count=1", "./..."]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "-json"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        # Before Go 1.20, a result behind noise without a newline gets no event of its own, but stays in the output.
        events = [json.loads(line) for line in stdout.split("\n") if line.startswith("{")]
        output = "".join(event.get("Output", "") for event in events)
        return [(title, RESULTS[word]) for word, title in RESULT_LINE.findall(output)]

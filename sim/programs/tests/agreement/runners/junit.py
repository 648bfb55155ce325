"""JUnit's console launcher. A file is a class, and a suite is a package, so that one `javac` compiles all suites."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from ..model import CRASHES, FAULTS, HOOK, Features, File, Result, Step, Suite, Test
from ..runner import REPORT, Runner, junit_cases, junit_result, run

LAUNCHER = "/usr/share/java/junit-platform-console-standalone.jar"
# These suit a JVM that lives for a second.
JVM_FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")

ENDINGS = {
    "fail": 'Assertions.fail("boom NAME");',
    "skip": "Assumptions.assumeTrue(false);",
    "abort": "Runtime.getRuntime().halt(134);",
    "exit0": 'System.setProperty("crashed", ""); System.exit(0);',
    "exit1": 'System.setProperty("crashed", ""); System.exit(1);',
}
STEP = """static void step(String name, int... noise) {
    try (var trace = new java.io.FileOutputStream("TRACE", true)) {
        trace.write((name + " ").getBytes());
    } catch (java.io.IOException error) { throw new RuntimeException(error); }
    for (int each : noise) System.out.write(each);
    System.out.flush();
}"""


def code(step: Step) -> str:
    arguments = ", ".join([f'"{step.name}"', *map(str, step.noise)])
    return f"step({arguments}); " + ENDINGS.get(step.outcome, "").replace("NAME", step.name)


def test_source(test: Test) -> str:
    name, body = test.name, code(test.body)
    if test.form == "dynamic":
        return f'@TestFactory DynamicTest {name}() {{ return DynamicTest.dynamicTest("{name}", () -> {{ {body} }}); }}'

    source = f"{'@Disabled ' if test.body.outcome == 'ignore' else ''}@Test void {name}() {{ {body} }}"
    for place, step in test.hooks.items():
        hook = f'if (info.getDisplayName().startsWith("{name}")) {{ {code(step)} }}'
        source += f"\n@{place.title()}Each void {place}_{name}(TestInfo info) {{ {hook} }}"
    return f"@Nested class In_{name} {{ {source} }}" if test.form == "nested" else source


def file_source(file: File, suite: Suite, trace: Path) -> str:
    lines = [f"package s{suite.seed};", "import org.junit.jupiter.api.*;", f"class {file.name.upper()}Test {{"]
    lines += [STEP.replace("TRACE", str(trace)), *map(test_source, file.tests)]
    if step := file.hooks.get("exit"):
        # After another failure the launcher exits with 1 anyway, so nothing would show that the hook has done so.
        is_alone = all(other is step or other.outcome not in FAULTS for other in suite.steps())
        hook = f'step("{step.name}"); Runtime.getRuntime().halt({1 if is_alone else 3});'
        # Nor could anything tell it from the crash of a step, whose `System.exit` also starts the hook.
        hook = f'if (System.getProperty("crashed") == null) {{ {hook} }}'
        lines.append(f"static {{ Runtime.getRuntime().addShutdownHook(new Thread(() -> {{ {hook} }})); }}")
    if step := file.hooks.get("import"):
        lines.append(f"static {{ {code(step)} }}")
    if step := file.hooks.get("setup"):
        lines.append(f"@BeforeAll static void setUp() {{ {code(step)} }}")
    if step := file.hooks.get("teardown"):
        lines.append(f"@AfterAll static void tearDown() {{ {code(step)} }}")
    return "\n".join([*lines, "}", ""])


class Junit(Runner):
    name = "junit"
    probes = ("java -version", "which javac", f"test -f {LAUNCHER}")
    features = Features(
        outcomes=("pass", "fail", "skip", "ignore", *CRASHES),
        forms=("nested", "dynamic"),
        hooks={
            "before": (*HOOK, "skip"),
            "after": HOOK,
            "import": ("pass", "fail"),
            "setup": (*HOOK, "skip"),
            "teardown": HOOK,
            "exit": ("exit1",),
        },
        imitations=(b"|  |     status: [OK] SUCCESSFUL\n", b"job | status: [X] FAILED\n", b"[ 1 tests failed ]\n"),
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        return {f"{file.name.upper()}Test.java": file_source(file, suite, trace) for file in suite.files}

    def prepare(self, directories: Sequence[Path], tools: Path) -> None:
        root = directories[0].parent
        sources = [str(path) for directory in directories for path in directory.glob("*.java")]
        with TemporaryDirectory(dir=root) as classes:
            flags = [*(f"-J{flag}" for flag in JVM_FLAGS), "-proc:none", "-cp", LAUNCHER, "-d", classes]
            done = run(["javac", *flags, *sources], root)
            assert done.returncode == 0, done.stderr

            for directory in directories:
                package = directory.name.replace(f"{self.name}-", "s")
                (directory / "out").mkdir()
                Path(classes, package).rename(directory / "out" / package)

    def command(self, suite: Suite) -> list[str]:
        return ["java", *JVM_FLAGS, "-jar", LAUNCHER, "-cp", "out", "--scan-classpath", "-e", "junit-jupiter"]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--reports-dir", REPORT]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        return map(junit_result, junit_cases(directory / REPORT / "TEST-junit-jupiter.xml"))

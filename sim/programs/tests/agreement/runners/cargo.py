"""`cargo test`. A file is an integration test, and the library has the doc tests."""

import re
from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, HOOK, Features, File, Result, Step, Suite, Test
from ..runner import Runner, hex_escaped

ENDINGS = {
    "fail": 'panic!("boom NAME");',
    "xfail": 'panic!("boom NAME");',
    "abort": "std::process::abort();",
    "exit0": "std::process::exit(0);",
    "exit1": "std::process::exit(1);",
    "syntax": "let = ;",
}
ATTRIBUTES = {"ignore": "#[ignore]", "xfail": "#[should_panic]", "xpass": "#[should_panic]"}

# It writes to the descriptor, since libtest would capture `print!`.
LIBRARY = """use std::io::Write;
pub fn step(name: &str, noise: &[u8]) {
    let mut trace = std::fs::OpenOptions::new().create(true).append(true).open("TRACE").unwrap();
    trace.write_all(format!("{name} ").as_bytes()).unwrap();
    std::io::stdout().write_all(noise).unwrap();
    std::io::stdout().flush().unwrap();
}
"""
# Linking the standard library dynamically saves most of the time of a build.
CONFIG = '[build]\ntarget-dir = "../target"\nincremental = false\nrustflags = ["-Cprefer-dynamic", "-Awarnings"]\n'

# Noise without a newline may precede an event.
EVENT = re.compile(r'\{ "type": "test", "name": "([^"]*)", "event": "(ok|failed|ignored)"')
RESULTS: dict[str, Result] = {"ok": "passed", "failed": "failed", "ignored": "skipped"}


def code(step: Step | None) -> str:
    if step is None:
        return ""
    ending = ENDINGS.get(step.outcome, "").replace("NAME", step.name)
    return f'sample::step("{step.name}", b"{hex_escaped(step.noise)}"); {ending}'


def test_source(test: Test) -> str:
    body = code(test.body)
    if test.form == "parallel":
        body = f"std::thread::spawn(|| {{ {body} }}).join().unwrap();"
    steps = f"{code(test.hooks.get('before'))} {body} {code(test.hooks.get('after'))}"
    function = f"#[test] {ATTRIBUTES.get(test.body.outcome, '')} fn {test.name}() {{ {steps} }}"
    return f"mod in_{test.name} {{ {function} }}" if test.form == "nested" else function


def file_source(file: File) -> str:
    lines = [test_source(test) for test in file.tests if test.form != "doc"]
    start = code(file.hooks.get("import"))
    if hook := file.hooks.get("exit"):
        lines.append('extern "C" { fn atexit(hook: extern "C" fn()) -> i32; fn _exit(code: i32); }')
        lines.append(f'extern "C" fn end() {{ sample::step("{hook.name}", b""); unsafe {{ _exit(1) }} }}')
        start += " unsafe { atexit(end) };"
    if start:
        lines.append(f'extern "C" fn start() {{ {start} }}')
        lines.append('#[used] #[link_section = ".init_array"] static START: extern "C" fn() = start;')
    return "\n".join(lines) + "\n"


class Cargo(Runner):
    name = "cargo"
    probes: tuple[str, ...] = ("cargo --version",)
    is_compiled = True
    report_variables = {"RUSTC_BOOTSTRAP": "1"}
    features = Features(
        outcomes=("pass", "fail", "ignore", "xfail", "xpass", *CRASHES),
        forms=("nested", "parallel", "doc"),
        hooks={"before": HOOK, "after": HOOK, "import": ("abort", "exit1", "syntax"), "exit": ("exit1",)},
        imitations=(b"test ghost ... FAILED\n", b"test result: FAILED. 0 passed; 1 failed\n", b'{ "type": "test"'),
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        docs = [test for test in suite.tests() if test.form == "doc"]
        library = LIBRARY.replace("TRACE", str(trace))
        library += "".join(f"/// ```\n/// {code(test.body)}\n/// ```\npub fn {test.name}() {{}}\n" for test in docs)

        # The suites share a target directory, where only the name of a package sets its files apart.
        manifest = f"""[package]
name = "{self.name}-{suite.seed}"
version = "0.1.0"
edition = "2021"
[lib]
name = "sample"
test = false
doctest = {str(bool(docs)).lower()}
[profile.dev]
debug = false
[workspace]
"""
        files = {f"tests/{file.name}.rs": file_source(file) for file in suite.files}
        return {"Cargo.toml": manifest, ".cargo/config.toml": CONFIG, "src/lib.rs": library, **files}

    def command(self, suite: Suite) -> list[str]:
        return ["cargo", "test", "--offline", "--no-fail-fast"]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--", "-Zunstable-options", "--format=json"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        return [(title, RESULTS[event]) for title, event in EVENT.findall(stdout)]

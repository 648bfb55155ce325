"""The published races of cases.toml, and their builds against a release of their package."""

import re
import shutil
import sys
import tomllib
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from runner.install import execute, install
from runner.manifest import Package, Source

from .build import PYTHON, java, refresh
from .program import Command, Language, Program

MANIFEST = Path(__file__).resolve().with_name("cases.toml")
DRIVERS = MANIFEST.with_name("published")

# `exec` links to a directory that has this tag, and does not copy it for each seed.
CACHE_TAG = "Signature: 8a477f597d28d172789f06886806bc55\n"
PACKAGES = "packages"

# Without a workspace of its own, a crate under target/ would belong to the repository's.
WORKSPACE = "\n[workspace]\n"
DRIVER_MANIFEST = """\
[package]
name = "driver"
edition = "2021"

[[bin]]
name = "driver"
path = "{source}"

[dependencies]
{package} = "{version}"

[profile.dev]
opt-level = 1
"""


@dataclass(frozen=True)
class Build:
    """A case with one release of its package. cases.toml describes the fields."""

    name: str
    package: str
    driver: str
    test: str
    jar: str
    version: str
    release: str | None = None

    def directory(self, fill: Callable[["Build", Path], None]) -> Path:
        """Returns the directory of the build. `fill` gets it with the driver, and with a directory for packages."""

        def prepare(directory: Path) -> None:
            (directory / PACKAGES).mkdir()
            (directory / PACKAGES / "CACHEDIR.TAG").write_text(CACHE_TAG)
            if self.driver:
                shutil.copyfile(DRIVERS / self.driver, directory / self.driver)
            fill(self, directory)

        driver = (DRIVERS / self.driver).read_text() if self.driver else ""
        return refresh(self.name, [Path(__file__).read_text(), repr(self), driver], prepare)


def resolve_crate(build: Build, workspace: Path) -> None:
    """Cargo accepts a yanked release only through `--precise`, and not as an exact requirement."""
    source = f"../{build.driver or 'main.rs'}"
    manifest = DRIVER_MANIFEST.format(source=source, package=build.package, version=build.version)
    (workspace / "Cargo.toml").write_text(manifest + WORKSPACE)
    execute(["cargo", "generate-lockfile"], workspace)
    execute(["cargo", "update", build.package, "--precise", build.version], workspace)


def compile_crate_driver(build: Build, directory: Path) -> None:
    workspace = directory / PACKAGES
    resolve_crate(build, workspace)
    execute(["cargo", "build", "--target-dir=target"], workspace)
    shutil.copy(workspace / "target/debug/driver", directory / build.name)


def compile_crate_tests(build: Build, directory: Path) -> None:
    workspace = directory / PACKAGES
    resolve_crate(build, workspace)
    execute(["cargo", "vendor", "vendor"], workspace)

    crate = workspace / "vendor" / build.package
    with (crate / "Cargo.toml").open("a") as manifest:
        manifest.write(WORKSPACE)
    execute(["cargo", "test", "--lib", "--no-run", "--target-dir=target"], crate)

    outputs = crate.glob(f"target/debug/deps/{build.package.replace('-', '_')}-*")
    shutil.copy(next(path for path in outputs if not path.suffix), directory / build.name)


def build_rust(build: Build) -> Command:
    if build.test:
        return Command(build.directory(compile_crate_tests), [f"./{build.name}", "--exact", build.test])
    return Command(build.directory(compile_crate_driver), [f"./{build.name}"])


def install_wheel(build: Build, directory: Path) -> None:
    pin = f"{build.package}=={build.version}"
    execute([sys.executable, "-m", "pip", "install", "--quiet", "--target", PACKAGES, pin], directory)


def build_python(build: Build) -> Command:
    return Command(build.directory(install_wheel), [*PYTHON, build.driver], {"PYTHONPATH": PACKAGES})


def compile_java_driver(build: Build, directory: Path) -> None:
    pins = [f"{build.package}={build.version}"]
    package = Package(build.package, Source.DEBIAN, pins, bin="bin", release=build.release, executables=[])
    prefix = install(package, directory / PACKAGES).parent

    shutil.copyfile(prefix / "tree" / build.jar, directory / PACKAGES / "library.jar")
    shutil.rmtree(prefix)
    execute(["javac", "-cp", f"{PACKAGES}/library.jar", build.driver], directory)


def build_java(build: Build) -> Command:
    arguments = ["-cp", f".:{PACKAGES}/library.jar", Path(build.driver).stem]
    return Command(build.directory(compile_java_driver), [*java(), *arguments])


SOURCES = {
    "crates.io": (Language.RUST, build_rust),
    "pypi": (Language.PYTHON, build_python),
    "debian": (Language.JAVA, build_java),
}


def load_cases() -> list[Program]:
    programs = []
    for key, table in tomllib.loads(MANIFEST.read_text()).items():
        name = f"published_{key}"
        language, builder = SOURCES[table["source"]]
        shared = {field: table.get(field, "") for field in ("package", "driver", "test", "jar")}
        affected = Build(name, **shared, **table["affected"])
        fixed = Build(f"{name}-fixed", **shared, **table["fixed"]) if "fixed" in table else None

        programs.append(
            Program(
                name=name,
                language=language,
                symptom=re.compile(table["symptom"]),
                race_lines=expand_lines(table["lines"]),
                build=partial(builder, affected),
                build_twin=partial(builder, fixed) if fixed else None,
                is_published=True,
            )
        )
    return programs


def expand_lines(ranges_by_file: dict[str, list[list[int]]]) -> frozenset[str]:
    return frozenset(
        f"{file}:{line}"
        for file, ranges in ranges_by_file.items()
        for first, last in ranges
        for line in range(first, last + 1)
    )

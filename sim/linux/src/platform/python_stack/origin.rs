//! The owner of a Python file, from its path alone. `tracer.py` decides the same within the process.

use crate::code::Origin;

/// The starts of the names of test runners and of their tools, as in `tracer.py`.
const RUNNERS: [&str; 7] =
    ["_pytest", "pytest", "pluggy", "coverage", "xdist", "execnet", OWN_PLUG_IN];
/// The start of the name of each module that we add to a test runner.
const OWN_PLUG_IN: &str = "orrery_sim";
const PACKAGE_DIRECTORIES: [&str; 2] = ["/site-packages/", "/dist-packages/"];

/// Returns the name of a file within a directory of installed packages.
fn installed_name(path: &str) -> Option<&str> {
    PACKAGE_DIRECTORIES.iter().find_map(|directory| Some(path.rsplit_once(directory)?.1))
}

/// An installation has that library in a directory such as `lib/python3.14t`, or in `lib/python314.zip`.
pub(super) fn is_standard_library(path: &str) -> bool {
    let parts = Vec::from_iter(path.split('/'));
    let is_library = |pair: &[&str]| {
        let version = pair[1].strip_prefix("python3").unwrap_or_default().trim_start_matches('.');
        ["lib", "lib64"].contains(&pair[0]) && version.starts_with(char::is_numeric)
    };
    installed_name(path).is_none() && parts.windows(2).any(is_library)
}

pub(super) fn origin_of(path: &str) -> Origin {
    let is_runner = |name: &str| RUNNERS.iter().any(|runner| name.starts_with(runner));
    if let Some(name) = installed_name(path) {
        return if is_runner(name) { Origin::Runtime } else { Origin::Dependency };
    }

    // The script that starts a runner is the outermost frame of each test.
    let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
    let is_launcher = directory.ends_with("/bin") && RUNNERS.contains(&name);
    let has_no_file = path.starts_with('<') || path.starts_with("/dev/");
    if is_launcher || has_no_file || name.starts_with(OWN_PLUG_IN) || is_standard_library(path) {
        Origin::Runtime
    } else {
        Origin::Project
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_decides_the_origin() {
        for (path, origin) in [
            ("/app/pytest_helpers.py", Origin::Project),
            ("/app/lib/python3/jobs.py", Origin::Project),
            ("/venv/lib/python3.12/site-packages/janus/__init__.py", Origin::Dependency),
            ("/usr/lib/python3/dist-packages/_pytest/main.py", Origin::Runtime),
            ("/usr/lib64/python3.14t/threading.py", Origin::Runtime),
            ("/venv/bin/pytest", Origin::Runtime),
            ("<frozen runpy>", Origin::Runtime),
        ] {
            assert_eq!(origin_of(path), origin, "{path}");
        }
    }
}

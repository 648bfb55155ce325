//! The recognition of a language's runtime, whose code gets fewer stalls and whose frames a report skips.

const LIBRARIES: [&str; 10] = [
    "ld-linux",
    "ld-musl",
    "libc.so",
    "libc++",
    "libdl.so",
    "libgcc_s.so",
    "libm.so",
    "libpthread.so",
    "libstd-",
    "libstdc++.so",
];

const GO_PACKAGES: [&str; 10] =
    ["runtime", "internal", "sync", "syscall", "os", "time", "reflect", "fmt", "testing", "type"];

/// The namespaces of Rust and C++.
const NAMESPACES: [&str; 6] = ["std::", "core::", "alloc::", "test::", "__gnu_cxx::", "__rustc::"];
const SOURCE_DIRECTORIES: [&str; 5] =
    ["/rustc/", "/rust/deps/", "/rustlib/src/", "/include/c++/", "/usr/include/"];

pub(crate) fn is_runtime_library(name: &str) -> bool {
    LIBRARIES.iter().any(|library| name.starts_with(library))
}

/// A function without a package is one of the runtime's in assembly.
pub(super) fn is_go_runtime(function: &str) -> bool {
    function.split_once(['.', '/', ':']).is_none_or(|(package, _)| GO_PACKAGES.contains(&package))
}

/// The file decides if it is known, because a user's type can implement a trait of the runtime.
pub(super) fn is_native_runtime(function: Option<&str>, file: Option<&str>) -> bool {
    if let Some(file) = file {
        return SOURCE_DIRECTORIES.iter().any(|directory| file.contains(directory));
    }
    let name = function.unwrap_or_default().trim_start_matches('<');
    name == "_start" || NAMESPACES.iter().any(|namespace| name.starts_with(namespace))
}

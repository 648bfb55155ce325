//! The parts that the runners of Python share.

use std::env;

/// Returns the variables with which Python's tests find what they find in the user's shell.
pub(super) fn variables() -> Vec<(&'static str, String)> {
    // No later run would see the bytecode.
    let mut variables = vec![("PYTHONDONTWRITEBYTECODE", "1".into())];
    variables.extend(python_user_base().map(|path| ("PYTHONUSERBASE", path)));
    variables
}

/// Returns whether a command makes Python run a module.
pub(super) fn runs_module(name: &str, arguments: &[String], module: &str) -> bool {
    name.starts_with("python") && python_module(arguments) == Some(module)
}

/// Returns the module that Python is to run.
fn python_module(arguments: &[String]) -> Option<&str> {
    let mut words = arguments.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "-m" => return words.next(),
            "-W" | "-X" => _ = words.next(),
            _ if word.starts_with("-m") => return word.strip_prefix("-m"),
            _ if word == "-c" || !word.starts_with('-') => return None,
            _ => {}
        }
    }
    None
}

/// Returns where `pip install --user` has put packages. Python would look for them in the node's own home.
fn python_user_base() -> Option<String> {
    let base = match env::var_os("PYTHONUSERBASE") {
        Some(base) => base.into(),
        None => env::home_dir()?.join(".local"),
    };
    base.to_str().filter(|_| base.join("lib").is_dir()).map(str::to_owned)
}

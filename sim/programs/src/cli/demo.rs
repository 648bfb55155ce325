//! `demo`: `init` and `run` in one command.

use std::{path::Path, process::ExitCode};

use clap::ValueEnum as _;
use harness::Conclusion;
use sim_image::text::{print, shell_word};

use super::{
    arguments::{Example, Run},
    init, simulate,
};

pub(super) fn run(parent: &Path, example: Example) -> Result<ExitCode, String> {
    if let Some(reason) = crate::unsupported() {
        return Err(reason.into());
    }

    let name = example.to_possible_value().expect("no example is hidden");
    let directory = parent.join(name.get_name());
    let paths = init::paths(&directory, example);
    let test = &paths[0];
    if paths.iter().all(|path| !path.exists()) {
        init::write(&directory, example)?;
    } else if let Some(missing) = paths.iter().find(|path| !path.exists()) {
        // The files that are there may be the user's own.
        return Err(format!(
            "{} is missing, but another file of the example exists, so nothing was written; name another --directory",
            shell_word(missing)
        ));
    } else {
        let test = shell_word(test);
        print(&format!(
            "running {test}: its saved failures, and then a search that may take minutes"
        ))?;
    }

    // Under `cargo demo` this program is not on the PATH, so the command of a replay must have its path.
    let program = std::env::args_os().next().unwrap_or_else(|| simulate::PROGRAM.into());
    let words = vec![program.clone(), "run".into(), test.into()];
    let code = simulate::run(Run::with_defaults(test), &shell_word(Path::new(&program)), words);
    if code != Conclusion::Failed.into() {
        return Ok(code);
    }

    // That failure is what the user has asked to see.
    print(&format!("next: {} in {}, and run this again", remedy(example), shell_word(test)))?;
    Ok(Conclusion::Passed.into())
}

/// Returns the edit to an example's test that fixes its bug.
fn remedy(example: Example) -> &'static str {
    match example {
        Example::Bank | Example::Outbox | Example::Tool | Example::Shell => r#"set FIXED = "1""#,
        Example::Redis => "change everysec to always",
        Example::Counter => "mend the quorum of the server that is named",
    }
}

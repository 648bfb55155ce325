//! `flaky`, and the `merge` of its shards: the verdict on every test of a suite.

mod arguments;
mod files;
mod json;
mod junit;
mod known;
mod merge;
mod outputs;
mod page;
mod phrases;
mod progress;
mod replay;
mod review;
mod screen;
mod shard;
#[cfg(test)]
mod tests;
mod timeline;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use harness::{
    Conclusion, Date, interrupt,
    low_level::{ignore_pages, shard::Shard},
};

pub use self::{
    arguments::{Flaky, Policy},
    outputs::Outputs,
    shard::is_shard,
};
use self::{
    merge::Merged,
    outputs::{Results, Scope},
    shard::ShardFile,
};
use super::remark::remark;
use crate::{Report, options::Options, search::phases::search};

pub fn run(arguments: &Flaky) -> Result<ExitCode, String> {
    let _signals = interrupt::catch_signals();
    if arguments.replay.is_none() && arguments.debugger.is_wanted() {
        return Err(
            "--gdb needs --replay, with the file of a failure that a search has saved".into()
        );
    }

    let options = arguments.options();
    let outputs = Outputs {
        policy: &arguments.policy,
        directory: &arguments.directory,
        is_json: arguments.json,
        is_verbose: arguments.verbose,
    };

    let conclusion = if let Some(path) = &arguments.replay {
        replay::run(path, &options, &outputs, &arguments.debugger)
    } else if let Some((shard, out)) = arguments.shard.zip(arguments.out.as_deref()) {
        run_shard(&options, &outputs, shard, out)
    } else {
        outputs.present(Scope::Search, || {
            let report = search_with_progress(&options, &outputs)?;
            Ok(Results { report, is_selection: options.test.is_some() })
        })
    };

    // Ctrl-C also reaches a build, which then fails.
    let conclusion = conclusion.or_else(|error| {
        let signal = interrupt::received().ok_or_else(|| error.clone())?;
        remark(&format!("interrupted, so there is no verdict: {error}"));
        Ok(Conclusion::Interrupted(signal))
    });
    conclusion.map(ExitCode::from)
}

fn search_with_progress(options: &Options, outputs: &Outputs) -> Result<Report, String> {
    progress::show(outputs.is_json, |remarks, meter| search(options, remarks, meter))
}

fn run_shard(
    options: &Options,
    outputs: &Outputs,
    shard: Shard,
    out: &Path,
) -> Result<Conclusion, String> {
    let mut is_unfinished = false;
    let conclusion = outputs.present(Scope::Shard, || {
        harness::low_level::shard::prepare(out).map_err(shard::describe)?;
        let report = search_with_progress(options, outputs)?;
        is_unfinished = report.is_interrupted;
        if options.date.is_none() {
            remark(&format!("a shard that starts on another day needs --date {}", report.date));
        }

        let is_selection = options.test.is_some();
        let file = ShardFile::new(shard, shard::settings(options), is_selection, report)?;
        file.write(out)?;
        Ok(Results { report: file.report, is_selection })
    })?;

    // Even after a failure, the exit code must make a scheduler run the shard again.
    Ok(interrupt::received().filter(|_| is_unfinished).map_or(conclusion, Conclusion::Interrupted))
}

/// Merges the files of all shards of a search. It runs no test.
pub fn merge(paths: &[PathBuf], date: Option<Date>, outputs: &Outputs) -> Result<ExitCode, String> {
    let conclusion = outputs.present(Scope::Search, || {
        let shards = shard::read_all(paths)?;
        let Merged { report, plans } = merge::merge(&shards, outputs.directory);
        if let Some(date) = date.filter(|date| *date != report.date) {
            return Err(format!("the shards have the date {}, and not {date}", report.date));
        }

        // Otherwise the first write reports the error.
        let _ = ignore_pages(outputs.directory);
        for (path, text) in &plans {
            files::write(path, text)?;
        }
        Ok(Results { report, is_selection: shards[0].is_selection })
    });
    conclusion.map(ExitCode::from)
}

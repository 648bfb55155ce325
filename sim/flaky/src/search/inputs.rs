//! The inputs of a search that can be invalid. They are read before the build, so that a mistake need not wait for that.

use std::path::PathBuf;

use harness::Date;
use sim_linux::supervision::stall::MAX_DELAY;

use crate::{options::Options, saved::Saved, values::Values};

pub(crate) struct Inputs {
    pub(super) date: Option<Date>,
    pub(crate) saved: Vec<(PathBuf, Saved)>,
}

impl Inputs {
    pub(crate) fn read(options: &Options) -> Result<Self, String> {
        if options.max_delay > MAX_DELAY {
            return Err(format!("a delay may last at most {} minutes", MAX_DELAY.as_secs() / 60));
        }
        let date = match options.date {
            Some(date) => Some(date),
            None => Date::from_environment().map_err(|error| error.to_string())?,
        };
        let saved = options.directory.as_deref().map(Saved::read_all).transpose()?;

        let values = Values::of(&options.target);
        let restore =
            |(path, saved): (_, Saved)| (path, saved.with_texts(|text| values.restore(text)));
        Ok(Self { date, saved: saved.into_iter().flatten().map(restore).collect() })
    }
}

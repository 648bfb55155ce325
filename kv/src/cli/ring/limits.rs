//! `orrery limits`: raises the limits on keys and values.

use anyhow::Result;
use clap::{ArgGroup, Args};

use super::{
    admin_client::{AdminClient, FollowError, follow},
    status::View,
};
use crate::cli::{args::ChangeArgs, units::size_in};

#[derive(Args)]
#[command(group(ArgGroup::new("limit").required(true).multiple(true).args(["max_key", "max_value"])))]
pub struct LimitsArgs {
    /// New maximum key length, up to 512 [default: unchanged]
    #[arg(long, value_name = "LENGTH", value_parser = size_in("1", "512", None))]
    max_key: Option<u64>,
    /// New maximum value length, up to 1MiB [default: unchanged]
    #[arg(long, value_name = "LENGTH", value_parser = size_in("1", "1MiB", None))]
    max_value: Option<u64>,
    #[command(flatten)]
    pub change: ChangeArgs,
}

pub fn run(LimitsArgs { max_key, max_value, change }: &LimitsArgs) -> Result<bool> {
    let mut command = Vec::from(["RING", "LIMITS"].map(String::from));
    for (option, limit) in [("MAX-KEY", max_key), ("MAX-VALUE", max_value)] {
        command.extend(limit.iter().flat_map(|limit| [option.into(), limit.to_string()]));
    }
    let mut node = AdminClient::new(&change.node);
    node.reconfigure(&command)?;
    if change.no_wait {
        return node.finish("requested to raise the limits");
    }
    let is_raised =
        |view: &View| Some(view.max_key) >= *max_key && Some(view.max_value) >= *max_value;
    // A membership change that was decided first only delays this one.
    let retry = |view: &View| {
        if view.joint || view.awaits_zones || is_raised(view) {
            Vec::new()
        } else {
            command.clone()
        }
    };
    let view = follow(&mut node, &[], retry, is_raised).map_err(FollowError::into_error)?;
    let View { max_key, max_value, .. } = view;
    node.finish(&format!("the limits are --max-key {max_key} and --max-value {max_value}"))
}

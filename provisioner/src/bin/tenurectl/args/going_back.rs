//! The flag of the commands that take a tenant back in time.

use std::time::Duration;

use clap::Args;

use super::moment::seconds;

#[derive(Args, Clone, Copy)]
pub(crate) struct WatchArgs {
    /// Seconds for which a restored control plane is watched. If restored objects are deleted
    /// meanwhile, the command names them and exits with 1. With 0 the command never waits.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds, env = "TENURECTL_WATCH", hide_short_help = true)]
    pub(crate) watch: Duration,
}

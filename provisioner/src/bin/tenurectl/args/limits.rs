//! The flags that set limits.

use clap::builder::StyledStr;
use clap::{Arg, ArgMatches, Args, FromArgMatches};
use tenure_admin_api::limits::{TENANT_LIMITS, TenantLimit, Unit};
use tenure_admin_api::v1 as api;
use tenure_provisioner::limits::{self, Setting};

use crate::target::Mistake;

/// Flags for all limits of a tenant, made from [`TENANT_LIMITS`]: those that were given, as text.
pub(crate) struct LimitArgs(Vec<(&'static TenantLimit, String)>);

const HEADING: &str = "Limits";

/// The end of the long help of each command that has [`LimitArgs`].
const LIMIT_VALUES: &str = "\
Limits are numbers such as 500, 20M or 8GiB: K, M, G and T are powers of 1000, Ki, Mi, Gi and Ti of 1024.
`none` means no limit. `default` removes a setting: then a tenant has its cell's limit, and a cell the default above.";

/// Puts the limits into the short help, for a command that is about them.
pub(super) fn show_all_limits(flag: Arg) -> Arg {
    if flag.get_help_heading() == Some(HEADING) { flag.hide_short_help(false) } else { flag }
}

impl LimitArgs {
    fn flag(limit: &TenantLimit) -> String {
        limit.name.replace('_', "-")
    }

    fn argument(limit: &TenantLimit) -> Arg {
        let value_name = match limit.unit {
            Unit::Bytes => "BYTES",
            Unit::Number => "NUMBER",
        };
        let help = StyledStr::from(limits::help(limit));

        let flag = Arg::new(limit.name).long(Self::flag(limit)).value_name(value_name).help(help);
        flag.help_heading(HEADING).hide_short_help(true)
    }

    /// Returns the limits to set, and the names of those that return to the default.
    ///
    /// # Errors
    /// If a value is no limit.
    pub(crate) fn read(&self) -> anyhow::Result<(api::Limits, Vec<String>)> {
        let mut set = api::Limits::default();
        let mut reset = Vec::new();
        for (limit, text) in &self.0 {
            let wrong = |error| Mistake(format!("--{}: {error}", Self::flag(limit)));
            match limits::parse(text).map_err(wrong)? {
                Setting::To(value) => (limit.set)(&mut set, Some(value)),
                Setting::Default => reset.push(limit.name.to_string()),
            }
        }
        Ok((set, reset))
    }
}

impl Args for LimitArgs {
    fn augment_args(command: clap::Command) -> clap::Command {
        command.args(TENANT_LIMITS.iter().map(Self::argument)).after_long_help(LIMIT_VALUES)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for LimitArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |limit: &'static TenantLimit| Some((limit, matches.get_one::<String>(limit.name)?.clone()));
        Ok(LimitArgs(TENANT_LIMITS.iter().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

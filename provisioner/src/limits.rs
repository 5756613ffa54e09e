//! Values of limits as operators write them: `8GiB`, `500`, `none`, `default`.

use tenure_admin_api::limits::{DefaultLimit, TenantLimit, Unit};

/// What one limit is to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// The limit. 0: no limit.
    To(u64),
    /// Not set: the cell's limit holds for a tenant, the members' default for a cell.
    Default,
}

/// Units of 1,024, the largest first.
const BINARY_UNITS: [(&str, u64); 4] = [("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];

/// Reads a limit: `none`, `default`, or a [size](tenure_units::size).
///
/// # Errors
/// What is wanted instead, in one line.
pub fn parse(text: &str) -> Result<Setting, String> {
    match (text, tenure_units::size(text)) {
        ("none", _) => Ok(Setting::To(0)),
        ("default", _) => Ok(Setting::Default),
        (_, Some(value @ 1..)) => Ok(Setting::To(value)),
        // 0 means no limit in the API. That is too easily written by mistake, so it has a word.
        (_, Some(0) | None) => Err(format!("{text:?}: want a number such as 500, 20M or 8GiB, or none, or default")),
    }
}

/// Returns the help text of a limit's flag, with the default.
pub fn help(limit: &TenantLimit) -> String {
    let default = match (limit.default, limit.unit) {
        (DefaultLimit::Unlimited, _) => "no limit".to_string(),
        (DefaultLimit::Elsewhere(bound), _) => bound.to_string(),
        (DefaultLimit::Value(value), Unit::Number) => value.to_string(),
        (DefaultLimit::Value(value), Unit::Bytes) => bytes(value),
    };
    format!("{}. Default: {default}", limit.help)
}

/// Bytes as [`parse`] reads them, in the largest unit that needs no fraction.
fn bytes(value: u64) -> String {
    match BINARY_UNITS.into_iter().find(|(_, factor)| value.is_multiple_of(*factor)) {
        Some((unit, factor)) => format!("{}{unit}B", value / factor),
        None => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tenure_admin_api::limits::TENANT_LIMITS;

    use super::*;

    #[test]
    fn limits_are_read_as_people_write_them() {
        for (text, value) in [("500", 500), ("20M", 20_000_000), ("8GiB", 8 << 30), ("1KiB", 1024), ("1.5K", 1500)] {
            assert_eq!(parse(text), Ok(Setting::To(value)), "{text}");
        }
        assert_eq!((parse("none"), parse("default")), (Ok(Setting::To(0)), Ok(Setting::Default)));
        for bad in ["", "0", "-1", "1.500", "8Gb", "99999999999999999999", "99999999999T"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn defaults_in_help_are_values_that_can_be_given() {
        for limit in TENANT_LIMITS {
            let DefaultLimit::Value(value) = limit.default else { continue };
            let help = help(limit);
            let (_, text) = help.rsplit_once(' ').unwrap();
            assert_eq!(parse(text), Ok(Setting::To(value)), "{help}");
        }
    }
}

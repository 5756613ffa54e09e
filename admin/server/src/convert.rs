//! Conversion between the messages of the admin API and storage's values.

use tenure_admin_api::limits::{TENANT_LIMITS, TenantLimit};
use tenure_admin_api::v1 as api;
use tenure_storage::{Limit, TenantLimits};

/// The table's row of a limit.
fn row(limit: Limit) -> &'static TenantLimit {
    let row = TENANT_LIMITS.iter().find(|row| row.name == limit.name());
    row.expect("a test compares the two lists")
}

/// Returns the limits that a message sets.
pub(crate) fn limits_of(limits: Option<api::Limits>) -> impl Iterator<Item = (Limit, u64)> {
    let limits = limits.unwrap_or_default();
    Limit::ALL.into_iter().filter_map(move |limit| Some((limit, (row(limit).get)(&limits)?)))
}

/// Returns the limits of a new tenant.
pub(crate) fn tenant_limits(limits: Option<api::Limits>) -> TenantLimits {
    let mut set = TenantLimits::default();
    for (limit, value) in limits_of(limits) {
        set.set(limit, Some(value));
    }
    set
}

pub(crate) fn to_limits(of: impl Fn(Limit) -> Option<u64>) -> api::Limits {
    let mut limits = api::Limits::default();
    for limit in Limit::ALL {
        (row(limit).set)(&mut limits, of(limit));
    }
    limits
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: String = text.chars().filter(|c| !matches!(c, ':' | ' ')).collect();
    let digits = if digits.len() % 2 == 1 { format!("0{digits}") } else { digits };

    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();

    let bytes: Vec<u8> = bytes?.into_iter().skip_while(|byte| *byte == 0).collect();
    if bytes.is_empty() { None } else { Some(bytes) }
}

#[cfg(test)]
mod tests {
    use tenure_cell::fairness::limits::default_limit;

    use super::*;

    #[test]
    fn the_table_of_limits_is_that_of_storage_and_members() {
        assert_eq!(TENANT_LIMITS.len(), Limit::ALL.len());
        for limit in Limit::ALL {
            assert_eq!(row(limit).default.value(), default_limit(limit), "{}", limit.name());
        }
    }

    #[test]
    fn serials_are_read_as_tools_write_them() {
        assert_eq!(from_hex("00AB:cd"), Some(vec![0xab, 0xcd]));
        assert_eq!(from_hex("abc"), Some(vec![0x0a, 0xbc]));
        assert_eq!(from_hex(&hex(&[1, 2, 255])), Some(vec![1, 2, 255]));
        for bad in ["", "0", "xy", "é", "aé"] {
            assert_eq!(from_hex(bad), None, "{bad}");
        }
    }

    #[test]
    fn limits_are_what_is_set() {
        let message = api::Limits { leases: Some(0), watchers: Some(7), ..api::Limits::default() };
        let set: Vec<_> = limits_of(Some(message)).collect();
        assert_eq!(set, [(Limit::Watchers, 7), (Limit::Leases, 0)]);
        let of = |limit| set.iter().find(|(of, _)| *of == limit).map(|(_, value)| *value);
        assert_eq!(to_limits(of), message);
        assert_eq!(limits_of(None).count(), 0);
    }
}

//! How full a tenant is. Each level has a colour, and a sign for those who see no colour.

use tenure_admin_api::v1 as api;

use super::charts::meter;
use crate::output::bytes;

/// The threshold of the alerts and of `tenurectl check`.
const NEARLY_FULL_PERCENT: u128 = crate::fleet::check::NEAR_LIMIT_PERCENT as u128;

pub(super) const NO_SPACE: &str = "NOSPACE";

/// The more urgent is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FillLevel {
    Unlimited,
    Roomy,
    NearlyFull,
    Full,
}

impl FillLevel {
    pub(super) const ALL: [Self; 4] = [Self::Full, Self::NearlyFull, Self::Roomy, Self::Unlimited];

    /// Returns its class in the style sheet, which has the colour and the sign.
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Unlimited => "plain",
            Self::Roomy => "calm",
            Self::NearlyFull => "warn",
            Self::Full => "bad",
        }
    }

    pub(super) fn meaning(self) -> String {
        match self {
            Self::Unlimited => "no limit".to_string(),
            Self::Roomy => format!("up to {NEARLY_FULL_PERCENT}% of the limit"),
            Self::NearlyFull => format!("nearly full, over {NEARLY_FULL_PERCENT}%"),
            Self::Full => "full".to_string(),
        }
    }
}

pub(super) struct Fullness {
    pub(super) stored_bytes: u64,
    pub(super) limit: Option<u64>,
    pub(super) level: FillLevel,
}

impl Fullness {
    pub(super) fn new(stored_bytes: u64, limit: Option<u64>) -> Self {
        let limit = limit.filter(|limit| *limit > 0);
        let level = match limit {
            None => FillLevel::Unlimited,
            Some(limit) if stored_bytes >= limit => FillLevel::Full,
            Some(limit) if u128::from(stored_bytes) * 100 > u128::from(limit) * NEARLY_FULL_PERCENT => {
                FillLevel::NearlyFull
            }
            Some(_) => FillLevel::Roomy,
        };
        Fullness { stored_bytes, limit, level }
    }

    /// A tenant with the alarm is full whatever it stores, because its writes are refused.
    pub(super) fn of(tenant: &api::Tenant) -> Self {
        let usage = tenant.usage.clone().unwrap_or_default();
        let mut fullness =
            Self::new(usage.stored_bytes, tenant.effective_limits.and_then(|limits| limits.stored_bytes));
        if usage.alarms.iter().any(|alarm| alarm == NO_SPACE) {
            fullness.level = FillLevel::Full;
        }
        fullness
    }

    /// Returns the part of the limit that is used, or 0 without a limit.
    pub(super) fn percent(&self) -> f64 {
        self.limit.map_or(0.0, |limit| 100.0 * self.stored_bytes as f64 / limit as f64)
    }

    /// Rounds down, so that only a tenant at its limit has 100%.
    pub(super) fn percent_text(&self) -> String {
        match self.limit {
            None => "no limit".to_string(),
            Some(_) if self.percent() < 1.0 => "under 1%".to_string(),
            Some(_) => format!("{}%", self.percent().floor()),
        }
    }

    pub(super) fn bytes_text(&self) -> String {
        let limit = self.limit.map(|limit| format!(" of {}", bytes(limit)));
        bytes(self.stored_bytes) + &limit.unwrap_or_default()
    }

    /// Returns a bar whose whole width is the limit.
    pub(super) fn meter(&self) -> String {
        if self.limit.is_some() { meter(&[(self.level.class(), self.percent())]) } else { String::new() }
    }

    /// Returns the percentage and the bytes above that bar.
    pub(super) fn html(&self) -> String {
        let class = self.level.class();
        let percent = self.percent_text();
        let bytes = self.bytes_text();
        format!(
            "<div class=\"fill\"><b class=\"sign {class}\">{percent}</b> <span>{bytes}</span></div>{}",
            self.meter()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_follows_the_limit_and_the_alarm() {
        for (stored_bytes, limit, alarm, level, text) in [
            (5, 1_000, "", FillLevel::Roomy, "under 1%"),
            (800, 1_000, "CORRUPT", FillLevel::Roomy, "80%"),
            (801, 1_000, "", FillLevel::NearlyFull, "80%"),
            (999, 1_000, "", FillLevel::NearlyFull, "99%"),
            (1_000, 1_000, "", FillLevel::Full, "100%"),
            (100, 1_000, NO_SPACE, FillLevel::Full, "10%"),
            (u64::MAX / 2, u64::MAX, "", FillLevel::Roomy, "50%"),
            (100, 0, "", FillLevel::Unlimited, "no limit"),
        ] {
            let fullness = Fullness::of(&api::Tenant {
                usage: Some(api::Usage { stored_bytes, alarms: vec![alarm.to_string()], ..api::Usage::default() }),
                effective_limits: Some(api::Limits { stored_bytes: Some(limit), ..api::Limits::default() }),
                ..api::Tenant::default()
            });
            assert_eq!((fullness.level, fullness.percent_text().as_str()), (level, text));
        }
    }
}

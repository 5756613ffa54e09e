//! Numbers with units, and the limits of a tenant as fields of an object.

use std::collections::BTreeMap;

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tenure_admin_api::limits::{TENANT_LIMITS, TenantLimit};
use tenure_admin_api::v1::Limits;
use tenure_provisioner::limits;

use crate::problem::Problem;
use crate::reason::Reason;

/// A limit as it is written. `IntOrString` has only 32 bits.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub(crate) enum Amount {
    Number(i64),
    Text(String),
}

impl Amount {
    fn text(&self) -> String {
        match self {
            Amount::Number(number) => number.to_string(),
            Amount::Text(text) => text.clone(),
        }
    }
}

/// Reads `500`, `20M` or `1.5Gi`. `none` is 0.
pub(crate) fn parse(text: &str) -> Option<u64> {
    // In Kubernetes a point always begins a fraction, also in a number without a unit.
    let amount = tenure_units::size(text).or_else(|| tenure_units::size(&format!("{text}B")));
    if text == "none" { Some(0) } else { amount.filter(|amount| *amount > 0) }
}

/// Returns `storedBytes` for `stored_bytes`.
fn field_of(limit: &TenantLimit) -> String {
    let mut words = limit.name.split('_');
    let first = words.next().unwrap_or_default().to_string();
    words.fold(first, |name, word| name + &word[..1].to_uppercase() + &word[1..])
}

pub(super) fn limits_schema(_: &mut SchemaGenerator) -> Schema {
    let properties: Map<_, _> = TENANT_LIMITS.iter().map(|limit| (field_of(limit), limit_schema(limit))).collect();
    json_schema!({ "type": "object", "properties": properties })
}

fn limit_schema(limit: &TenantLimit) -> Value {
    json!({
        "description": format!("{}.", limits::help(limit)),
        "x-kubernetes-int-or-string": true,
        "maxLength": 24,
        "x-kubernetes-validations": [{
            "rule": "type(self) == int ? self > 0 : self.matches('^(none|[0-9]+([.][0-9]+)?([kKMGT]|[KMGT]i)?B?)$')",
            "message": "want a number above 0, such as 500, 20M or 1.5Gi, or none",
        }],
    })
}

/// Returns the limits as the admin API has them.
pub(crate) fn limits_of(fields: &BTreeMap<String, Amount>) -> Result<Limits, Problem> {
    let invalid = |message| Problem::new(Reason::InvalidLimits, message);
    let mut limits = Limits::default();
    for limit in TENANT_LIMITS {
        let field = field_of(limit);
        let Some(text) = fields.get(&field).map(Amount::text) else { continue };
        let wrong = || invalid(format!("limits.{field} is {text}: want a number above 0 and below 2^64, or none"));
        let amount = parse(&text).ok_or_else(wrong)?;
        (limit.set)(&mut limits, Some(amount));
    }

    match (limits.request_bytes, limits.stored_bytes) {
        (Some(request), Some(stored @ 1..)) if request > stored => Err(invalid(format!(
            "limits.requestBytes ({request}) allows a write that limits.storedBytes ({stored}) cannot hold: change one"
        ))),
        _ => Ok(limits),
    }
}

/// Returns why a cell does not allow one of a tenant's limits. `none` is higher than every number.
/// As a rate it also exempts the tenant from the rule for noisy neighbours, so a cell with any
/// highest limit allows that only where it says so.
fn objection(limit: &TenantLimit, limits: &Limits, highest: &BTreeMap<String, Amount>) -> Option<String> {
    let field = field_of(limit);
    let own = (limit.get)(limits)?;

    if let Some(text) = highest.get(&field).map(Amount::text) {
        let most = parse(&text)?;
        if most > 0 && (own == 0 || own > most) {
            return Some(format!("allows limits.{field} up to {text}: lower it"));
        }
    } else if is_exemption(limit, limits) && !highest.is_empty() {
        return Some(format!("has maxLimits, so limits.{field} must not be none: remove it, or set a number"));
    }
    None
}

fn is_exemption(limit: &TenantLimit, limits: &Limits) -> bool {
    limit.name.ends_with("_per_second") && (limit.get)(limits) == Some(0)
}

/// Refuses limits that a cell does not allow.
pub(crate) fn check_within(limits: &Limits, highest: &BTreeMap<String, Amount>, cell: &str) -> Result<(), Problem> {
    let first = TENANT_LIMITS.iter().find_map(|limit| objection(limit, limits, highest));
    first.map_or(Ok(()), |why| Err(Problem::new(Reason::NotAllowed, format!("Cell {cell} {why}"))))
}

/// Returns what a tenant keeps of its limits while its spec is refused: all but an exemption that
/// the cell does not allow.
pub(crate) fn kept_limits(mut limits: Limits, highest: &BTreeMap<String, Amount>) -> Limits {
    for limit in TENANT_LIMITS {
        if is_exemption(limit, &limits) && objection(limit, &limits, highest).is_some() {
            (limit.set)(&mut limits, None);
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_as_kubernetes_writes_them() {
        let good = ["500", "20M", "1.5Gi", "8GiB", "0.001", "none"].map(parse);
        assert_eq!(good, [500, 20_000_000, 3 << 29, 8 << 30, 1, 0].map(Some));
        assert_eq!(["0", "0.0Gi", "-1", "1m", "", "99999999999Ti", "1.2.3"].map(parse), [None; 7]);
    }

    #[test]
    fn no_limit_is_above_every_highest_one() {
        let of = |text: &str| BTreeMap::from([("storedBytes".to_string(), Amount::Text(text.to_string()))]);
        let is_within = |own, most| check_within(&limits_of(&of(own)).unwrap(), &of(most), "east").is_ok();
        let cases = [("1Gi", "1Gi"), ("1025Mi", "1Gi"), ("none", "1Gi"), ("none", "none"), ("1Ti", "none")];
        assert_eq!(cases.map(|(own, most)| is_within(own, most)), [true, false, false, true, true]);
    }

    #[test]
    fn a_cell_with_highest_limits_keeps_its_fairness() {
        let fields = |fields| serde_json::from_value::<BTreeMap<String, Amount>>(fields).unwrap();
        let own = limits_of(&fields(json!({"requestsPerSecond": "none", "leases": 9}))).unwrap();
        for (highest, is_allowed) in [
            (json!({}), true),
            (json!({"storedBytes": "8Gi"}), false),
            (json!({"requestsPerSecond": 100}), false),
            (json!({"storedBytes": "8Gi", "requestsPerSecond": "none"}), true),
        ] {
            let highest = fields(highest);
            assert_eq!(check_within(&own, &highest, "east").is_ok(), is_allowed, "{highest:?}");
            let kept = kept_limits(own, &highest);
            assert_eq!((kept.requests_per_second, kept.leases), (is_allowed.then_some(0), Some(9)), "{highest:?}");
        }
    }
}

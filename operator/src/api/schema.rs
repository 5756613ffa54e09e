//! Defaults and rules that both objects use.

use kube::core::Rule;

/// serde takes a default only from a function.
pub(super) const fn number<const N: i32>() -> i32 {
    N
}

/// Returns the rule that an optional field is not added, removed or changed.
pub(super) fn immutable(field: &str) -> Rule {
    let (new, old) = (format!("self.{field}"), format!("oldSelf.{field}"));
    let rule = Rule::new(format!("has({new}) == has({old}) && (!has({new}) || {new} == {old})"));
    rule.message(format!("{field} is immutable").as_str())
}

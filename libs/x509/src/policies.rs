//! Certificate policies (RFC 5280, section 6.1).
//!
//! No caller asks for a policy. So they refuse a chain only if a certificate in it demands that one
//! policy holds from the top to the leaf, and none does. That needs no tree of policies: the set
//! that the next certificate may continue is enough.

use std::collections::BTreeSet;

/// The content of the object identifier `anyPolicy`.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// What a certificate says about policies. Each number counts the certificates that may follow
/// before its rule applies.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    pub(crate) asserted: BTreeSet<Vec<u8>>,
    /// Pairs of a policy of the issuer, and what the certificates below call it.
    pub(crate) mappings: Vec<(Vec<u8>, Vec<u8>)>,
    pub(crate) require_explicit: Option<usize>,
    pub(crate) inhibit_mapping: Option<usize>,
    pub(crate) inhibit_any: Option<usize>,
}

/// Returns whether the policies allow a chain. It begins below the trusted certificate and ends at
/// the leaf. Each link also says whether its subject is its issuer.
pub(crate) fn allow(chain: &[(&Policies, bool)]) -> bool {
    let mut explicit_in = usize::MAX;
    let mut mappings_left = usize::MAX;
    let mut any_left = usize::MAX;
    // `None`: a certificate had no policies.
    let mut valid = Some(BTreeSet::from([ANY]));

    for (at, &(link, is_self_issued)) in chain.iter().enumerate() {
        let is_leaf = at + 1 == chain.len();
        let asserts_any = link.asserted.contains(ANY) && (any_left > 0 || (is_self_issued && !is_leaf));
        valid = match valid {
            Some(above) if !link.asserted.is_empty() => Some(continued(&above, link, asserts_any)),
            Some(_) | None => None,
        };
        if is_leaf {
            explicit_in = if link.require_explicit == Some(0) { 0 } else { explicit_in.saturating_sub(1) };
            break;
        }

        if let Some(valid) = &mut valid {
            let pairs = link.mappings.iter().map(|(from, to)| (from.as_slice(), to.as_slice()));
            if mappings_left > 0 && pairs.clone().any(|(from, to)| from == ANY || to == ANY) {
                return false;
            }

            let mapped: Vec<_> = pairs.filter(|(from, _)| valid.contains(from) || valid.contains(ANY)).collect();
            for (from, _) in &mapped {
                valid.remove(from);
            }
            if mappings_left > 0 {
                valid.extend(mapped.into_iter().map(|(_, to)| to));
            }
        }

        let next = |left: usize, limit: Option<usize>| {
            left.saturating_sub(usize::from(!is_self_issued)).min(limit.unwrap_or(usize::MAX))
        };
        explicit_in = next(explicit_in, link.require_explicit);
        mappings_left = next(mappings_left, link.inhibit_mapping);
        any_left = next(any_left, link.inhibit_any);
    }

    explicit_in > 0 || valid.is_some_and(|valid| !valid.is_empty())
}

/// Returns the policies that hold down to a certificate, given those that hold `above` it.
fn continued<'a>(above: &BTreeSet<&'a [u8]>, link: &'a Policies, asserts_any: bool) -> BTreeSet<&'a [u8]> {
    let own = link.asserted.iter().map(Vec::as_slice);
    let mut valid: BTreeSet<_> =
        own.filter(|policy| *policy != ANY && (above.contains(policy) || above.contains(ANY))).collect();
    if asserts_any {
        valid.extend(above.iter().copied());
    }
    valid
}

//! Who has made a write.
//!
//! Kubernetes records no author. It only renews the time of a field manager that sets a field, in
//! whole seconds. So a write counts for the manager with the latest time. Among several of one
//! second it counts for the one that is new, or else for the author of the write before.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use tenure_kube_data::{KubeObject, Undecoded};

use super::changes::{MANAGERS_MAX, REMEMBERED_MAX, shortened};

#[derive(Default)]
pub(super) struct Writers {
    hasher: RandomState,
    /// By the hash of a key: the hashes of its latest managers, that of the last author first.
    latest: HashMap<u64, Vec<u64>>,
}

impl Writers {
    /// Takes the next version of a key, and returns its author, or in brackets why it has none.
    pub(super) fn author(&mut self, key: &[u8], value: &[u8]) -> String {
        let mut names = match KubeObject::decode(value) {
            Ok(object) => object.last_managers().unwrap_or_default().1,
            Err(Undecoded::Encrypted(_)) => return "(encrypted)".to_string(),
            Err(Undecoded::Damaged(_) | Undecoded::Cbor | Undecoded::Foreign) => Vec::new(),
        };
        names.truncate(MANAGERS_MAX);

        if self.latest.len() == REMEMBERED_MAX {
            self.latest.clear();
        }
        let latest = self.latest.entry(self.hasher.hash_one(key)).or_default();
        names.sort_by_key(|name| latest.iter().position(|known| *known == self.hasher.hash_one(name)));
        *latest = names.iter().map(|name| self.hasher.hash_one(name)).collect();
        names.first().map_or_else(|| "(unknown)".to_string(), |name| shortened(name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hot_loop_counts_for_its_manager() {
        let mut writers = Writers::default();
        let mut author = |managers: &[(&str, u8)]| {
            let entry = |(name, second): &(&str, u8)| json!({ "manager": name, "time": format!("2026-01-01T00:00:0{second}Z") });
            let metadata = json!({ "managedFields": managers.iter().map(entry).collect::<Vec<_>>() });
            writers.author(
                b"key",
                json!({ "apiVersion": "v1", "kind": "Item", "metadata": metadata }).to_string().as_bytes(),
            )
        };
        assert_eq!(author(&[("helm", 1)]), "helm");
        for _ in 0..3 {
            assert_eq!(author(&[("helm", 1), ("loop", 1)]), "loop");
        }
        assert_eq!(author(&[("helm", 2), ("loop", 1)]), "helm");
        assert_eq!(author(&[]), "(unknown)");
    }
}

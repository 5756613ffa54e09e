//! Values of 10 to 20 KB that compress as pods do.
//!
//! The measure is the pod of Kubernetes' own storage benchmarks, as a kube-apiserver stores it
//! (docs/reference/measurements.md, "One tenant of 30 GB"). A pod here is the text of one of a few
//! Deployments, with some ids of its own. So it costs the generator one copy.

use std::sync::LazyLock;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

const DEPLOYMENTS: usize = 64;
const BYTES_MIN: usize = 10_000;
const BYTES_MAX: usize = 20_000;

/// A Deployment's text has a new word and a repeated passage in turn. Their lengths set the ratio
/// of LZ4, and the number of letters then sets that of zstd.
const WORD_BYTES: usize = 6;
const PASSAGE_BYTES: usize = 34;
const LETTERS: std::ops::RangeInclusive<u8> = b' '..=b'~';

/// The random bytes by which replicas differ, as their UIDs, addresses and containers' ids do.
const IDS: usize = 8;
const ID_BYTES: usize = 20;

static TEXTS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| (0..DEPLOYMENTS).map(text_of).collect());

/// Returns the next version of the pod with this number. Only its last id differs from the version
/// before.
pub(super) fn next_version(number: u64) -> Vec<u8> {
    let mut own = SmallRng::seed_from_u64(number);
    let mut pod = TEXTS[own.random_range(0..DEPLOYMENTS)].clone();

    let part_bytes = pod.len() / IDS;
    for part in pod.chunks_exact_mut(part_bytes) {
        own.fill(&mut part[..ID_BYTES]);
    }

    rand::fill(&mut pod[(IDS - 1) * part_bytes..][..ID_BYTES]);
    pod
}

fn text_of(deployment: usize) -> Vec<u8> {
    let bytes = BYTES_MIN + (BYTES_MAX - BYTES_MIN) * deployment / (DEPLOYMENTS - 1);
    let mut random = SmallRng::seed_from_u64(deployment as u64);

    let mut text: Vec<u8> = (0..PASSAGE_BYTES).map(|_| random.random_range(LETTERS)).collect();
    while text.len() < bytes {
        text.extend((0..WORD_BYTES).map(|_| random.random_range(LETTERS)));
        let from = random.random_range(0..text.len() - PASSAGE_BYTES);
        text.extend_from_within(from..from + PASSAGE_BYTES);
    }

    text.truncate(bytes);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const PODS: u64 = 1_000;

    #[test]
    fn pods_have_15_kb_on_average() {
        let sizes: Vec<usize> = (0..PODS).map(|number| next_version(number).len()).collect();
        assert!(sizes.iter().all(|bytes| (BYTES_MIN..=BYTES_MAX).contains(bytes)));

        let mean_bytes = sizes.iter().sum::<usize>() / sizes.len();
        assert!((14_700..15_300).contains(&mean_bytes), "{mean_bytes}");
    }

    /// zstd makes the real pod 3.6 times smaller.
    #[test]
    fn a_pod_compresses_as_the_real_one() {
        let pods: Vec<Vec<u8>> = (0..PODS).map(next_version).collect();
        let bytes: usize = pods.iter().map(Vec::len).sum();
        let packed_bytes: usize = pods.iter().map(|pod| zstd::bulk::compress(pod, 3).unwrap().len()).sum();

        let ratio = bytes as f64 / packed_bytes as f64;
        assert!((3.4..3.9).contains(&ratio), "{ratio}");
    }

    #[test]
    fn an_update_changes_few_bytes() {
        let [one, other] = [7, 7].map(next_version);
        let changed_bytes = one.iter().zip(&other).filter(|(one, other)| one != other).count();
        assert!((1..=ID_BYTES).contains(&changed_bytes), "{changed_bytes}");
    }
}

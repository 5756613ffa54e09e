//! The time that a member's pod gets to stop.
//!
//! What must hold: the member knows that time, because it spreads a large crowd of clients over it.
//! A new release of the operator leaves the time of a running cell as it is, so that no member
//! restarts.

use std::time::Duration;

use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Value, json};
use tenure_admin_api::STOP_BEYOND_DELAY;

use super::survey::Survey;

const VARIABLE: &str = "ETCD_SHUTDOWN_TIMEOUT";

/// The time of a cell that 0.5.0 or an earlier release has founded, and the default of `tenured`.
const FORMER_SECONDS: i64 = 30;

/// The time of a new cell. It suffices for as many clients as docs/start/sizing.md plans.
const AMPLE_SECONDS: i64 = 90;

/// The `--shutdown-delay` of the base, for which that time has room.
const BASE_DELAY: Duration = Duration::from_secs(5);

/// Returns the seconds that the pods of a cell get. `template` is that of the cell's StatefulSet,
/// and `flags` are the spec's further ones.
pub(super) fn stop_seconds(template: Option<&PodSpec>, survey: &Survey, flags: &[String]) -> i64 {
    // The pods outlive a StatefulSet that is being replaced.
    let running = survey.pods.values().find_map(|pod| pod.spec.as_ref());
    let present = template.or(running).and_then(|pod| pod.termination_grace_period_seconds);
    let is_former = present.is_some_and(|seconds| seconds < AMPLE_SECONDS);
    let default = if is_former { FORMER_SECONDS } else { AMPLE_SECONDS };

    let for_delay = duration_of("shutdown-delay", flags).map(|delay| delay.saturating_add(STOP_BEYOND_DELAY));
    let asked = duration_of("shutdown-timeout", flags).max(for_delay).unwrap_or_default();
    let asked = i64::try_from(asked.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX);
    default.max(asked)
}

/// Returns whether members whose pods get these seconds have ample time to send their clients away.
pub(super) fn is_ample(seconds: i64, flags: &[String]) -> bool {
    let timeout = duration_of("shutdown-timeout", flags).unwrap_or(Duration::from_secs(seconds.unsigned_abs()));
    let further_delay = duration_of("shutdown-delay", flags).unwrap_or_default().saturating_sub(BASE_DELAY);
    timeout.saturating_sub(further_delay).as_secs() >= AMPLE_SECONDS.unsigned_abs()
}

/// Gives the spec of a pod this time, and tells the member of it.
pub(super) fn give_time(pod: &mut Value, seconds: i64) {
    pod["terminationGracePeriodSeconds"] = json!(seconds);

    // Older images would refuse it as a flag.
    if seconds != FORMER_SECONDS {
        let variables = pod["containers"][0]["env"].as_array_mut().expect("the base has variables");
        variables.push(json!({ "name": VARIABLE, "value": format!("{seconds}s") }));
    }
}

/// Reads a flag as `tenured` does: with one dash or two, with `=` or without, and the last one.
fn duration_of(name: &str, flags: &[String]) -> Option<Duration> {
    let value_at = |(at, flag): (usize, &String)| {
        let flag = flag.strip_prefix('-')?.trim_start_matches('-').trim_start_matches("experimental-");
        match flag.strip_prefix(name)? {
            "" => flags.get(at + 1).cloned(),
            rest => rest.strip_prefix('=').map(str::to_string),
        }
    };
    tenure_units::duration(&flags.iter().enumerate().rev().find_map(value_at)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod_with(seconds: i64) -> PodSpec {
        PodSpec { termination_grace_period_seconds: Some(seconds), ..PodSpec::default() }
    }

    fn empty_survey() -> Survey {
        Survey { pods: [].into(), claims: [].into(), kept: Vec::new() }
    }

    /// Returns the seconds of a cell whose pods have the `present` ones. A second look agrees.
    fn seconds(present: Option<i64>, flags: &[&str]) -> i64 {
        let flags = Vec::from_iter(flags.iter().map(ToString::to_string));
        let first = stop_seconds(present.map(pod_with).as_ref(), &empty_survey(), &flags);
        assert_eq!(stop_seconds(Some(&pod_with(first)), &empty_survey(), &flags), first, "{flags:?}");
        first
    }

    #[test]
    fn a_long_delay_gets_its_time() {
        for flags in [
            &["--shutdown-delay=1m"][..],
            &["--log-level=warn", "-shutdown-delay", "60s"],
            &["--shutdown-delay=1s", "--shutdown-delay=59500ms"],
        ] {
            assert_eq!(seconds(Some(30), flags), 85, "{flags:?}");
        }
        assert_eq!(seconds(None, &["--shutdown-delay=2m"]), 145);
    }

    #[test]
    fn a_new_cell_gets_ample_time_and_a_running_one_keeps_its_own() {
        for flags in [&[][..], &["--shutdown-delay=5s"], &["--shutdown-delay=soon"], &["--shutdown-delay"]] {
            assert_eq!((seconds(None, flags), seconds(Some(30), flags)), (90, 30), "{flags:?}");
        }

        let mut survey = empty_survey();
        survey.pods.insert(0, serde_json::from_value(json!({ "spec": pod_with(30) })).unwrap());
        assert_eq!(stop_seconds(None, &survey, &[]), 30);
    }

    #[test]
    fn a_pod_is_never_killed_before_its_members_timeout() {
        assert_eq!(seconds(Some(30), &["--shutdown-timeout=90s"]), 90);
        assert_eq!(seconds(Some(90), &["--shutdown-timeout", "3m"]), 180);
    }

    #[test]
    fn a_delay_or_a_short_timeout_takes_the_time_of_the_clients() {
        let is_ample = |present, flags: &[&str]| {
            is_ample(seconds(present, flags), &Vec::from_iter(flags.iter().map(ToString::to_string)))
        };
        assert!(is_ample(None, &[]));
        assert!(is_ample(Some(30), &["--shutdown-timeout=90s"]));
        assert!(is_ample(None, &["--shutdown-delay=60s", "--shutdown-timeout=145s"]));

        assert!(!is_ample(Some(30), &[]));
        assert!(!is_ample(Some(95), &["--shutdown-delay=70s"]));
        assert!(!is_ample(None, &["--shutdown-delay=60s"]));
        assert!(!is_ample(None, &["--shutdown-timeout=30s"]));
    }

    #[test]
    fn the_member_is_told_all_but_its_default() {
        for (seconds, told) in [(30, json!([])), (85, json!([{ "name": VARIABLE, "value": "85s" }]))] {
            let mut pod = json!({ "containers": [{ "env": [] }] });
            give_time(&mut pod, seconds);
            assert_eq!(pod, json!({ "terminationGracePeriodSeconds": seconds, "containers": [{ "env": told }] }));
        }
    }
}

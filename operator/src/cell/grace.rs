//! The time that a member's pod gets to stop. A longer `--shutdown-delay` needs more.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_admin_api::STOP_BEYOND_DELAY;

const GRACE: &str = "terminationGracePeriodSeconds";

/// Gives the spec of a pod enough time for the delay in these flags, and tells the member of that
/// time. A pod that has enough stays as it is, so that its member does not restart.
pub(super) fn fit_to_delay(pod: &mut Value, flags: &[String]) {
    let Some(delay) = shutdown_delay(flags) else { return };
    let needed = delay.saturating_add(STOP_BEYOND_DELAY).as_millis().div_ceil(1_000);
    let seconds = i64::try_from(needed).unwrap_or(i64::MAX);
    if pod[GRACE].as_i64().is_some_and(|given| seconds <= given) {
        return;
    }

    pod[GRACE] = json!(seconds);
    // Older images would refuse it as a flag.
    let variables = pod["containers"][0]["env"].as_array_mut().expect("the base has variables");
    variables.push(json!({ "name": "ETCD_SHUTDOWN_TIMEOUT", "value": format!("{seconds}s") }));
}

/// Reads the delay as `tenured` does: with one dash or two, with `=` or without, and the last one.
fn shutdown_delay(flags: &[String]) -> Option<Duration> {
    let value_at = |(at, flag): (usize, &String)| {
        let flag = flag.strip_prefix('-')?.trim_start_matches('-').trim_start_matches("experimental-");
        match flag.strip_prefix("shutdown-delay")? {
            "" => flags.get(at + 1).cloned(),
            rest => rest.strip_prefix('=').map(str::to_string),
        }
    };
    tenure_units::duration(&flags.iter().enumerate().rev().find_map(value_at)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pod's seconds, and what its member is told.
    fn fitted(flags: &[&str]) -> (Value, Value) {
        let mut pod = json!({ GRACE: 30, "containers": [{ "env": [] }] });
        fit_to_delay(&mut pod, &Vec::from_iter(flags.iter().map(ToString::to_string)));
        (pod[GRACE].clone(), pod["containers"][0]["env"][0]["value"].clone())
    }

    #[test]
    fn a_long_delay_gets_its_time() {
        for flags in [
            &["--shutdown-delay=1m"][..],
            &["--log-level=warn", "-shutdown-delay", "60s"],
            &["--shutdown-delay=1s", "--shutdown-delay=59500ms"],
        ] {
            assert_eq!(fitted(flags), (json!(85), json!("85s")), "{flags:?}");
        }
    }

    #[test]
    fn a_pod_with_enough_time_stays_as_it_is() {
        for flags in [&[][..], &["--shutdown-delay=5s"], &["--shutdown-delay=soon"], &["--shutdown-delay"]] {
            assert_eq!(fitted(flags), (json!(30), Value::Null), "{flags:?}");
        }
    }
}

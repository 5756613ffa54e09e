//! Tenure's column of `make bench-embedded`. `tests/etcd/embedded/main.go` does the same with
//! etcd, and both print the same rows.

#![expect(clippy::print_stdout, reason = "the figures are the output")]

use std::time::{Duration, Instant};

use tenure::{Bytes, Client, KeyRange, Result, Tenure};

const KEYS: usize = 10_000;
const VALUE: [u8; 256] = [7; 256];
const LARGE_VALUE_BYTES: usize = 8_000;
const PHASE: Duration = Duration::from_secs(2);

fn key(number: usize) -> String {
    format!("/keys/{:05}", number % KEYS)
}

#[tokio::main]
async fn main() -> Result<()> {
    println!("first put of a temporary store, ms\t{}", start_time().await?.as_millis());
    measure("256 B", VALUE.len()).await?;
    measure("8 KB", LARGE_VALUE_BYTES).await?;
    println!("peak memory, MiB\t{:.0}", memory_mib("VmHWM:"));
    Ok(())
}

async fn measure(size: &str, value_bytes: usize) -> Result<()> {
    let dir = tempfile::tempdir().expect("a directory for the data");
    let store = Tenure::builder(&dir).start().await?;
    let client = store.client("default").await?;
    let value: Bytes = rand::random_iter().take(value_bytes).collect::<Vec<u8>>().into();
    for first in (0..KEYS).step_by(100) {
        futures::future::try_join_all((first..first + 100).map(|number| client.put(key(number), &value))).await?;
    }

    for callers in [1, 100] {
        println!("{size} gets, {callers} at a time\t{:.0}", rate(&client, callers, None).await?);
    }
    for callers in [1, 100] {
        println!("{size} puts, {callers} at a time\t{:.0}", rate(&client, callers, Some(&value)).await?);
    }
    println!("{size} put until its event, µs\t{}", event_delay(&client, &value).await?.as_micros());
    store.stop().await;
    Ok(())
}

/// Returns the puts of `value` in a second, or without one the gets.
async fn rate(client: &Client, callers: usize, value: Option<&Bytes>) -> Result<f64> {
    let (began, mut tasks) = (Instant::now(), tokio::task::JoinSet::new());
    for caller in 0..callers {
        let client = client.clone();
        let value = value.cloned();
        tasks.spawn(async move {
            let mut calls = 0;
            while began.elapsed() < PHASE {
                let key = key(caller * 100 + calls * 7_919);
                match &value {
                    Some(value) => drop(client.put(key, value).await?),
                    None => assert!(client.get(key).await?.is_some()),
                }
                calls += 1;
            }
            Ok(calls)
        });
    }
    let calls: Result<usize> = tasks.join_all().await.into_iter().sum();
    Ok(calls? as f64 / began.elapsed().as_secs_f64())
}

async fn event_delay(client: &Client, value: &Bytes) -> Result<Duration> {
    let (mut watcher, mut delays) = (client.watch(KeyRange::key("watched"))?, Vec::new());
    for _ in 0..1_000 {
        let began = Instant::now();
        let event = async { watcher.next().await.transpose().map(|_| began.elapsed()) };
        delays.push(tokio::try_join!(event, client.put("watched", value))?.0);
    }
    Ok(median(delays))
}

async fn start_time() -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..9 {
        let began = Instant::now();
        let store = Tenure::temporary().await?;
        store.client("default").await?.put("first", VALUE).await?;
        times.push(began.elapsed());
        store.stop().await;
    }
    Ok(median(times))
}

fn median(mut all: Vec<Duration>) -> Duration {
    all.sort();
    all[all.len() / 2]
}

fn memory_mib(field: &str) -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.split_whitespace().skip_while(|word| *word != field).nth(1);
    kib.and_then(|kib| kib.parse().ok()).unwrap_or(f64::NAN) / 1_024.0
}

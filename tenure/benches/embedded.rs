//! Tenure's column of `make bench-embedded`. `tests/etcd/embedded/main.go` does the same with
//! etcd, and both print the same rows.

#![expect(clippy::print_stdout, reason = "the figures are the output")]

use std::time::{Duration, Instant};

use tenure::{Client, KeyRange, Result, Tenure};

const KEYS: usize = 10_000;
const VALUE: [u8; 256] = [7; 256];
const PHASE: Duration = Duration::from_secs(2);

fn key(number: usize) -> String {
    format!("/keys/{:05}", number % KEYS)
}

#[tokio::main]
async fn main() -> Result<()> {
    let store = Tenure::temporary().await?;
    let client = store.client("default").await?;
    println!("memory after the start, MiB\t{:.0}", memory_mib("VmRSS:"));
    for first in (0..KEYS).step_by(100) {
        futures::future::try_join_all((first..first + 100).map(|number| client.put(key(number), VALUE))).await?;
    }
    println!("gets a second, 1 reader\t{:.0}", rate(&client, 1, false).await?);
    println!("gets a second, 100 readers\t{:.0}", rate(&client, 100, false).await?);
    println!("durable puts a second, 1 writer\t{:.0}", rate(&client, 1, true).await?);
    println!("from a put's call to its event, median, µs\t{}", event_delay(&client).await?.as_micros());
    println!("durable puts a second, 100 writers\t{:.0}", rate(&client, 100, true).await?);
    println!("peak memory, MiB\t{:.0}", memory_mib("VmHWM:"));
    store.stop().await;
    println!("start of a new store until its first put, median, ms\t{}", start_time().await?.as_millis());
    Ok(())
}

async fn rate(client: &Client, callers: usize, writes: bool) -> Result<f64> {
    let (began, mut tasks) = (Instant::now(), tokio::task::JoinSet::new());
    for caller in 0..callers {
        let client = client.clone();
        tasks.spawn(async move {
            let mut calls = 0;
            while began.elapsed() < PHASE {
                let key = key(caller * 100 + calls * 7_919);
                match writes {
                    true => drop(client.put(key, VALUE).await?),
                    false => assert!(client.get(key).await?.is_some()),
                }
                calls += 1;
            }
            Ok(calls)
        });
    }
    let calls: Result<usize> = tasks.join_all().await.into_iter().sum();
    Ok(calls? as f64 / began.elapsed().as_secs_f64())
}

async fn event_delay(client: &Client) -> Result<Duration> {
    let (mut watcher, mut delays) = (client.watch(KeyRange::key("watched"))?, Vec::new());
    for _ in 0..1_000 {
        let began = Instant::now();
        let event = async { watcher.next().await.transpose().map(|_| began.elapsed()) };
        delays.push(tokio::try_join!(event, client.put("watched", VALUE))?.0);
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

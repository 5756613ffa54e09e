//! The two tasks of the archive.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, sleep};

use super::archiving::Archiving;
use super::writer::ArchiveWriter;
use crate::cell::Cell;
use crate::member::inner::Inner;

/// A look at the revisions that ends later than this after the beginning of its second is dropped:
/// it may show writes of the next one.
const LATE: Duration = Duration::from_millis(500);

/// Time between two removals of what has expired.
const EXPIRY_PERIOD: Duration = Duration::from_secs(60 * 60);

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Looks at the tenants' revisions at the beginning of each second.
pub(super) async fn sample(cell: Weak<Inner>, archiving: Arc<Archiving>) {
    loop {
        let since_second = Duration::from_nanos(u64::from(now().subsec_nanos()));
        sleep(Duration::from_secs(1).saturating_sub(since_second)).await;
        let Some(cell) = cell.upgrade() else { return };
        let second = now().as_secs();
        // Everything acknowledged before belongs to this second, whoever leads.
        let is_current = cell.read_barrier().await.is_ok() && now() < Duration::from_secs(second) + LATE;
        if let Some(second) = i64::try_from(second).ok().filter(|_| is_current) {
            archiving.sample(second, &cell.store);
        }
    }
}

/// Writes the archive while this member leads.
pub(super) async fn write(cell: Weak<Inner>, archiving: Arc<Archiving>) {
    let mut writer: Option<ArchiveWriter> = None;
    let mut expired_at: Option<Instant> = None;
    loop {
        let began = Instant::now();
        {
            let Some(cell) = cell.upgrade().map(Cell) else { return };
            let led = cell.0.lessor.led_term();
            if writer.as_ref().is_some_and(|writer| Some(writer.term()) != led) {
                writer = None;
            }
            archiving.progress.lock().is_writing = led.is_some();
            if let Some(term) = led {
                let written = async {
                    if writer.is_none() {
                        writer = Some(ArchiveWriter::begin(Arc::clone(&archiving), term).await?);
                    }
                    let writer = writer.as_mut().expect("it has begun");
                    writer.write(&cell).await?;
                    if expired_at.is_none_or(|at| at.elapsed() >= EXPIRY_PERIOD) {
                        expired_at = Some(Instant::now());
                        writer.expire(i64::try_from(now().as_secs()).unwrap_or(i64::MAX)).await?;
                    }
                    Ok(())
                };
                let written = written.await;
                archiving.note(written.as_ref().copied());
                if let (Err(_), Some(writer)) = (&written, &mut writer) {
                    writer.repeat();
                }
            }
        }
        sleep(archiving.interval.saturating_sub(began.elapsed()).max(Duration::from_secs(1))).await;
    }
}

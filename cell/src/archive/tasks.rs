//! The tasks of the archive: samples on every member, and on the leader the writer and its upkeep.
//!
//! A panic fails one attempt, as an error of the store does, because the next leader would meet the
//! same panic. So the status shows the panic, compactions free space, and attempts go on.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenure_archive::writer::{BackupWriter, Upkeep, WriteError};
use tenure_tasks::caught;
use tokio::time::{Instant, sleep, timeout};

use super::archiving::Archiving;
use super::leader::CellLeader;
use crate::member::inner::Inner;

/// A sample that would be taken later than this after the beginning of its second is left out,
/// because it may show writes of the next one.
const LATE: Duration = Duration::from_millis(500);

/// How long a sample waits until this member has everything that was acknowledged, and for how long
/// a member samples without knowing that. Nothing is acknowledged during an election.
const BARRIER_WAIT: Duration = Duration::from_millis(250);
const TRUSTED: Duration = Duration::from_secs(5);

/// Shortest time between two objects of changes, and between two looks at who leads.
const SECOND: Duration = Duration::from_secs(1);
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// Pause of the upkeep for each thousand objects that it lists, and at least.
const UPKEEP_PAUSE: Duration = Duration::from_secs(15);
const UPKEEP_PAUSE_MIN: Duration = Duration::from_secs(30);

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Captures the tenants at the beginning of each second.
pub(super) async fn sample(cell: Weak<Inner>, archiving: Arc<Archiving>) {
    let mut confirmed_at = None::<Instant>;
    let mut barrier = None;
    loop {
        sleep(SECOND.saturating_sub(Duration::from_nanos(u64::from(now().subsec_nanos())))).await;
        let Some(cell) = cell.upgrade() else { return };
        let second = now().as_secs();

        // A slow barrier goes on, so that a slow cell is still sampled.
        let of = Arc::clone(&cell);
        let waiting = barrier.get_or_insert_with(|| Box::pin(async move { of.read_barrier().await.is_ok() }));
        if let Ok(is_confirmed) = timeout(BARRIER_WAIT, waiting).await {
            if is_confirmed {
                confirmed_at = Some(Instant::now());
            }
            barrier = None;
        }

        let is_trusted = confirmed_at.is_some_and(|at| at.elapsed() < TRUSTED);
        if is_trusted {
            let keeper = Arc::clone(&archiving.keeper);
            let leads = cell.lessor.led_term().is_some();
            let sample = move || {
                // The clock is read after the view is taken, because this thread may start late.
                let capture = || cell.store.capture_if(|| now() < Duration::from_secs(second) + LATE);
                keeper.sample_if(second.cast_signed(), leads, capture).map_err(|fault| cell.report(fault))
            };

            let error = match tenure_tasks::spawn_blocking("backup-sample", sample).await {
                Ok(sampled) => sampled.err().map(|error| error.to_string()),
                Err(panicked) => Some(panicked.to_string()),
            };
            *archiving.sample_error.lock() = error.map(|error| format!("read the tenants' changes: {error}"));
        }
    }
}

/// Writes the archive while this member leads.
pub(super) async fn write(cell: Weak<Inner>, archiving: Arc<Archiving>) {
    let led_term = || cell.upgrade().map(|cell| cell.lessor.led_term());
    while let Some(led) = led_term() {
        if let Some(term) = led {
            *archiving.leading.lock() = Some((Instant::now(), None));
            archiving.keeper.forget_attempt();

            let ended = async {
                while led_term() == Some(led) {
                    sleep(LOOK_PERIOD).await;
                }
            };
            tokio::select! {
                _ = write_term(&cell, &archiving, term) => {}
                () = ended => {}
            }

            *archiving.leading.lock() = None;
            archiving.keeper.forget_attempt();
        }
        sleep(LOOK_PERIOD).await;
    }
}

/// Returns when the cell has closed.
async fn write_term(cell: &Weak<Inner>, archiving: &Archiving, term: u64) -> Option<()> {
    let keeper = &archiving.keeper;
    let (interval, wanted) = cell.upgrade().map(|cell| (cell.backup_interval, Arc::clone(&cell.retention.wanted)))?;

    let mut has_fled = false;
    loop {
        let leader = CellLeader::new(&cell.upgrade()?, term);
        let mut writer = match attempt(BackupWriter::begin(Arc::clone(keeper), leader, has_fled)).await {
            Ok(writer) => writer,
            Err(error) => {
                keeper.note(Some(error.to_string()));
                sleep(interval).await;
                continue;
            }
        };

        let upkeep = writer.upkeep();
        set_upkeep(archiving, Some(upkeep.clone()));

        let rounds = async {
            loop {
                let began = Instant::now();
                let round = async {
                    archiving.describe_cell();
                    writer.write().await
                };
                // The same writer goes on after a panic, because a folder has one for each term.
                match attempt(round).await {
                    Err(WriteError::Forked) => return,
                    Err(error) => keeper.note(Some(error.to_string())),
                    Ok(()) => keeper.note(archiving.sample_error.lock().clone()),
                }

                sleep(SECOND.saturating_sub(began.elapsed())).await;
                // The first object of a member does not wait for the interval.
                let pause = if keeper.status().objects == 0 { Duration::ZERO } else { interval };
                let _ = timeout(pause.saturating_sub(began.elapsed()), wanted.notified()).await;
            }
        };

        tokio::select! {
            () = rounds => has_fled = true,
            () = keep_up(archiving, &upkeep) => {}
        }
        set_upkeep(archiving, None);
    }
}

fn set_upkeep(archiving: &Archiving, upkeep: Option<Upkeep<CellLeader>>) {
    if let Some((_, of)) = archiving.leading.lock().as_mut() {
        *of = upkeep;
    }
}

async fn attempt<T>(work: impl Future<Output = Result<T, WriteError>>) -> Result<T, WriteError> {
    caught("backup", work).await.unwrap_or_else(|panicked| Err(WriteError::Cell(panicked.to_string())))
}

async fn keep_up(archiving: &Archiving, upkeep: &Upkeep<CellLeader>) {
    let mut pause = UPKEEP_PAUSE_MIN;
    loop {
        sleep(pause).await;
        let listed = caught("backup-upkeep", upkeep.run()).await;
        *archiving.upkeep_error.lock() = listed.as_ref().err().map(ToString::to_string);

        let pages = u32::try_from(listed.unwrap_or(0).div_ceil(1_000)).unwrap_or(u32::MAX);
        pause = UPKEEP_PAUSE_MIN.max(UPKEEP_PAUSE * pages);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt as _;
    use tenure_archive::{Archive, Keep, OperatorKeys};

    use super::*;
    use crate::testing::TestCell;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backup_that_panics_is_shown_and_goes_on() {
        static PANICS: AtomicBool = AtomicBool::new(true);
        let (test, store) = (TestCell::open().await, tempfile::tempdir().unwrap());
        let keys = OperatorKeys::parse(&[b'a'; 64]).unwrap();
        let archive = Archive::open(&format!("file://{}", store.path().display()), keys).unwrap();
        let archiving = test.cell().keep_archive(&archive, Keep { seconds: 86_400, copies: 1 });
        archiving.record_identity(String::new(), || {
            assert!(!PANICS.load(Ordering::Relaxed), "planted");
            String::new()
        });
        let recovered = async {
            while archiving.progress().error.is_none_or(|error| !error.contains("backup panicked: planted")) {
                sleep(LOOK_PERIOD).await;
            }
            PANICS.store(false, Ordering::Relaxed);
            while archiving.progress().error.is_some() || archiving.progress().until_seconds == 0 {
                sleep(LOOK_PERIOD).await;
            }
        };
        timeout(Duration::from_secs(60), recovered).await.unwrap();
        assert!(test.cell().failed().now_or_never().is_none());
        test.cell().stop().await;
    }
}

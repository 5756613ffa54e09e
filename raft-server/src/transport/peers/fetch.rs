//! Snapshots over the network: the lagging member asks for files, piece by piece.
//!
//! ```text
//! request:  term u64 le, index u64 le, offset u64 le, name (the rest, UTF-8)
//! answer:   without a name, at offset 0, one chunk: the list of files,
//!             each: length u64 le, name length u32 le, name
//!           without a name, at offset 1 (complete), 2 (given up) or 3 (refused): nothing
//!           with a name: the file from the offset on, in chunks
//! chunk:    check u32 le (CRC-32 of the rest), bytes
//! ```
//!
//! Each chunk is checked before it is written. An interrupted transfer continues at the end of the
//! file, so a broken link costs only what was on its way. The sender limits its rate, and keeps the
//! snapshot for as long as a transfer uses it. A complete snapshot is synced and verified before
//! raft hears of it.
//!
//! Before each file, the rest of the snapshot must fit on the disk, beside the bytes that the
//! member keeps free ([`Peers::keep_free`](super::Peers::keep_free)). Otherwise the transfer is
//! given up, and its files are removed.

use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use http::uri::PathAndQuery;
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::client::{CallError, FETCH, connect, named, ready};
use super::codec::RawCodec;
use super::link::Link;
use super::registry::PeerRegistry;
use super::stats::SnapshotStats;
use crate::position::Position;
use crate::snapshot::{OutgoingSnapshot, SnapshotOffer, bytes_in};
use crate::transport::{FetchEnd, Local};

/// Bytes of a file in one chunk.
const CHUNK_BYTES: usize = 256 << 10;

/// A transfer reads for one part in so many of its time at most. So it leaves a slow disk or busy
/// processors to the clients.
const READ_SHARE: u32 = 2;

/// Delay that the next chunks make up for. A timer ends up to two milliseconds late.
const MADE_UP_MAX: Duration = Duration::from_millis(4);

/// Attempts without progress after which a transfer is given up. The leader offers the snapshot
/// again.
const ATTEMPTS_MAX: u32 = 20;

/// Offset of the request for the list. Any other in a request without a name is a [`FetchEnd`].
const LIST: u64 = 0;

/// Time without a chunk after which a connection is given up. Nobody else would notice that it
/// hangs.
const CHUNK_WITHIN: Duration = Duration::from_secs(10);

/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) type Chunks = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

fn chunk(bytes: &[u8]) -> Bytes {
    let mut chunk = BytesMut::with_capacity(4 + bytes.len());
    chunk.put_u32_le(crc32fast::hash(bytes));
    chunk.put_slice(bytes);
    chunk.freeze()
}

/// Reason why an attempt brought no snapshot.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttemptError {
    #[error("the member has no such snapshot any more")]
    Gone,
    #[error(
        "the disk has no room: it lacks {lacking_bytes} bytes, because the rest of the snapshot has {rest_bytes}, \
         {kept_bytes} must stay free, and {free_bytes} are free"
    )]
    NoRoom { lacking_bytes: u64, rest_bytes: u64, kept_bytes: u64, free_bytes: u64 },
    /// Another attempt continues where this one ended.
    #[error("{0}")]
    CutOff(String),
}

impl AttemptError {
    fn write(error: std::io::Error) -> Self {
        AttemptError::CutOff(format!("write a snapshot: {error}"))
    }
}

impl From<CallError> for AttemptError {
    fn from(error: CallError) -> Self {
        AttemptError::CutOff(error.to_string())
    }
}

impl From<Status> for AttemptError {
    fn from(status: Status) -> Self {
        if status.code() == Code::NotFound { AttemptError::Gone } else { AttemptError::CutOff(status.to_string()) }
    }
}

fn unchunk(mut chunk: Bytes) -> Result<Bytes, AttemptError> {
    match chunk.try_get_u32_le() {
        Ok(check) if crc32fast::hash(&chunk) == check => Ok(chunk),
        Ok(_) | Err(_) => Err(AttemptError::CutOff("a chunk of a snapshot is damaged".to_owned())),
    }
}

/// Answers a request for a snapshot, or for a part of one.
pub(super) async fn send(
    local: &dyn Local,
    mut request: Bytes,
    bytes_per_second: u64,
    stats: &SnapshotStats,
) -> Result<Chunks, Status> {
    let mut number = || request.try_get_u64_le().map_err(|_| Status::invalid_argument("no request for a snapshot"));
    let (term, index, offset) = (number()?, number()?, number()?);
    if request.is_empty() && offset != LIST {
        stats.end(offset == FetchEnd::Complete as u64);
        if offset == FetchEnd::Refused as u64 {
            local.snapshot_refused(Position { index, term });
        }
        return Ok(Box::pin(futures::stream::empty()));
    }
    let snapshot = local.outgoing_snapshot(Position { index, term });
    let snapshot = snapshot.ok_or_else(|| Status::not_found("there is no such snapshot (any more)"))?;
    let failed = |error: std::io::Error| Status::internal(format!("read a snapshot: {error}"));
    let name = std::str::from_utf8(&request).unwrap_or_default();
    if name.is_empty() {
        stats.begin();
        let list = list(&snapshot.path).await.map_err(failed)?;
        return Ok(Box::pin(futures::stream::once(async move { Ok(chunk(&list)) })));
    }
    if !is_file_name(name) {
        return Err(Status::invalid_argument("no name of a file"));
    }
    let mut file = File::open(snapshot.path.join(name)).await.map_err(failed)?;
    file.seek(std::io::SeekFrom::Start(offset)).await.map_err(failed)?;
    Ok(Box::pin(chunks(file, snapshot, bytes_per_second)))
}

fn is_file_name(name: &str) -> bool {
    !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\\', '\0'])
}

async fn list(dir: &Path) -> std::io::Result<Bytes> {
    let mut list = BytesMut::new();
    let mut files = tokio::fs::read_dir(dir).await?;
    while let Some(file) = files.next_entry().await? {
        let name = file.file_name();
        if let Some(name) = name.to_str() {
            list.put_u64_le(file.metadata().await?.len());
            list.put_u32_le(u32::try_from(name.len()).map_err(std::io::Error::other)?);
            list.put_slice(name.as_bytes());
        }
    }
    Ok(list.freeze())
}

/// Returns the rest of a file, at a limited rate. Holds the snapshot.
fn chunks(
    file: File,
    snapshot: Arc<OutgoingSnapshot>,
    bytes_per_second: u64,
) -> impl Stream<Item = Result<Bytes, Status>> + Send {
    let buffer = vec![0; CHUNK_BYTES];
    let state = (file, snapshot, buffer, Instant::now());
    futures::stream::unfold(state, move |(mut file, snapshot, mut buffer, due)| async move {
        let began = Instant::now();
        let read = match file.read(&mut buffer).await {
            Ok(0) => return None,
            Ok(read) => read,
            Err(error) => {
                return Some((
                    Err(Status::internal(format!("read a snapshot: {error}"))),
                    (file, snapshot, buffer, due),
                ));
            }
        };
        let chunk = chunk(&buffer[..read]);
        let now = Instant::now();
        let due = due.max(began - MADE_UP_MAX) + time_for(read, now - began, bytes_per_second);
        if due > now {
            tokio::time::sleep_until(due).await;
        }
        Some((Ok(chunk), (file, snapshot, buffer, due)))
    })
}

/// Returns the least time from one chunk to the next, for one whose reading took this long.
fn time_for(bytes: usize, read_time: Duration, bytes_per_second: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64).max(READ_SHARE * read_time)
}

/// Fetches an offered snapshot, and reports the end to the member.
pub(super) async fn run(registry: Weak<PeerRegistry>, offer: SnapshotOffer, urls: Vec<String>) {
    let mut attempts = 0;
    let mut had_bytes = 0;
    let from = format!("{:x}", offer.from);
    let stats = registry.upgrade().and_then(|registry| registry.stats_of(offer.from)).unwrap_or_default();
    stats.received_snapshots.begin();
    let complete = loop {
        let Some(registry) = registry.upgrade() else { return };
        let url = urls.get(attempts as usize % urls.len().max(1)).cloned().unwrap_or_default();
        match attempt(&registry, &offer, &url).await {
            Ok(()) => break true,
            Err(AttemptError::Gone) => break false,
            Err(error @ AttemptError::NoRoom { .. }) => {
                tracing::warn!(from, %error, "fetch a snapshot");
                // The disk needs the space more.
                if let Err(error) = tokio::fs::remove_dir_all(&offer.path).await {
                    tracing::warn!(path = %offer.path.display(), %error, "remove a part of a snapshot");
                }
                break false;
            }
            Err(error @ AttemptError::CutOff(_)) => {
                tracing::debug!(from, %error, "fetch a snapshot");
                if attempts + 1 == ATTEMPTS_MAX {
                    tracing::warn!(from, %error, "fetch a snapshot");
                }
                let has_bytes = bytes_in(&offer.path);
                attempts = if has_bytes > had_bytes { 0 } else { attempts + 1 };
                had_bytes = has_bytes;
            }
        }
        if attempts >= ATTEMPTS_MAX {
            break false;
        }
        drop(registry);
        tokio::time::sleep(PAUSE).await;
    };
    let Some(registry) = registry.upgrade() else { return };
    let Some(local) = registry.local().cloned() else { return };
    let fetched = offer.clone();
    let end = tenure_tasks::spawn_blocking("fetch-snapshot", move || local.snapshot_fetched(fetched, complete)).await;
    let end = end.unwrap_or(FetchEnd::GivenUp);
    stats.received_snapshots.end(end == FetchEnd::Complete);
    let url = urls.get(attempts as usize % urls.len().max(1)).cloned().unwrap_or_default();
    if let Err(error) = tell(&registry, &offer, &url, end).await {
        tracing::debug!(from, %error, "tell how fetching a snapshot ended");
    }
}

fn parse_list(mut list: Bytes) -> Result<Vec<(String, u64)>, AttemptError> {
    let damaged = || AttemptError::CutOff("the list of a snapshot's files is damaged".to_owned());
    let mut files = Vec::new();
    while list.has_remaining() {
        let length = list.try_get_u64_le().map_err(|_| damaged())?;
        let name_length = list.try_get_u32_le().map_err(|_| damaged())? as usize;
        if list.len() < name_length {
            return Err(damaged());
        }
        let name = String::from_utf8(list.split_to(name_length).to_vec()).map_err(|_| damaged())?;
        if !is_file_name(&name) {
            return Err(damaged());
        }
        files.push((name, length));
    }
    Ok(files)
}

/// Reports the end to the sender.
async fn tell(registry: &PeerRegistry, offer: &SnapshotOffer, url: &str, end: FetchEnd) -> Result<(), AttemptError> {
    let mut source = Source { grpc: ready(connect(&registry.config, url).await?).await?, registry, offer };
    source.ask(end as u64, "").await.map(drop)
}

pub(super) async fn attempt(registry: &PeerRegistry, offer: &SnapshotOffer, url: &str) -> Result<(), AttemptError> {
    let own = AttemptError::write;
    let mut source = Source { grpc: ready(connect(&registry.config, url).await?).await?, registry, offer };
    tokio::fs::create_dir_all(&offer.path).await.map_err(own)?;
    let mut chunks = source.ask(LIST, "").await?;
    let files = parse_list(next_chunk(&mut chunks).await?)?;
    let whole_bytes: u64 = files.iter().map(|(_, length)| length).sum();
    let mut rest_bytes = whole_bytes.saturating_sub(bytes_in(&offer.path));

    for (name, length) in &files {
        // Other work of the member uses the disk meanwhile.
        check_room(&offer.path, rest_bytes, registry.kept_free_bytes.load(Ordering::Relaxed))?;

        let mut file = OpenOptions::new().create(true).append(true).open(offer.path.join(name)).await.map_err(own)?;
        let mut have = file.metadata().await.map_err(own)?.len();
        if have < *length {
            rest_bytes = rest_bytes.saturating_sub(length - have);
            let copied = copy_rest(&mut source, name, &mut file, &mut have, *length).await;
            // After an error too: the next attempt continues at the end of the file, so no write
            // may be under way then.
            file.flush().await.map_err(own)?;
            copied?;
        }
        let is_whole = have == *length && file.metadata().await.map_err(own)?.len() == *length;
        if !is_whole {
            // The file belongs to another snapshot, and is fetched again.
            tokio::fs::remove_file(offer.path.join(name)).await.map_err(own)?;
            return Err(AttemptError::CutOff("a file is longer than it is offered".to_owned()));
        }
        file.sync_all().await.map_err(own)?;
    }
    // One sync of the directory covers the names of all its files.
    let Some(file) = files.first().map(|(name, _)| offer.path.join(name)) else { return Ok(()) };
    let synced = tenure_tasks::spawn_blocking("fetch-snapshot", move || tenure_durable::sync_name(&file)).await;
    synced.unwrap_or_else(|error| Err(error.into())).map_err(own)
}

/// Appends the rest of a file, which has `have` bytes so far and `length` in the end.
async fn copy_rest(
    source: &mut Source<'_>,
    name: &str,
    file: &mut File,
    have: &mut u64,
    length: u64,
) -> Result<(), AttemptError> {
    let mut chunks = source.ask(*have, name).await?;
    let written = Arc::new(file.try_clone().await.map_err(AttemptError::write)?.into_std().await);
    while *have < length {
        let bytes = next_chunk(&mut chunks).await?;
        file.write_all(&bytes).await.map_err(AttemptError::write)?;
        *have += bytes.len() as u64;
        let file = Arc::clone(&written);
        let _ = tenure_tasks::spawn_blocking("fetch-snapshot", move || tenure_system::begin_writeback(&file)).await;
    }
    Ok(())
}

/// Checks that the disk has space for the rest of a snapshot, and for its other uses.
///
/// # Errors
/// [`AttemptError::NoRoom`].
fn check_room(dir: &Path, rest_bytes: u64, kept_bytes: u64) -> Result<(), AttemptError> {
    let Ok(disk) = rustix::fs::statvfs(dir) else { return Ok(()) };
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);

    let lacking_bytes = rest_bytes.saturating_add(kept_bytes).saturating_sub(free_bytes);
    if rest_bytes == 0 || lacking_bytes == 0 {
        return Ok(());
    }
    Err(AttemptError::NoRoom { lacking_bytes, rest_bytes, kept_bytes, free_bytes })
}

async fn next_chunk(chunks: &mut tonic::Streaming<Bytes>) -> Result<Bytes, AttemptError> {
    let cut_off = |text: &str| AttemptError::CutOff(text.to_owned());
    let next = tokio::time::timeout(CHUNK_WITHIN, chunks.next()).await.map_err(|_| cut_off("nothing comes"))?;
    unchunk(next.ok_or_else(|| cut_off("it ended early"))??)
}

struct Source<'a> {
    grpc: tonic::client::Grpc<Link>,
    registry: &'a PeerRegistry,
    offer: &'a SnapshotOffer,
}

impl Source<'_> {
    async fn ask(&mut self, offset: u64, name: &str) -> Result<tonic::Streaming<Bytes>, AttemptError> {
        let mut request = BytesMut::new();
        for number in [self.offer.at.term, self.offer.at.index, offset] {
            request.put_u64_le(number);
        }
        request.put_slice(name.as_bytes());
        let request = named(self.registry.config.identity, self.offer.from, request.freeze());
        self.grpc.ready().await.map_err(|error| AttemptError::CutOff(error.to_string()))?;
        let answer = self.grpc.server_streaming(request, PathAndQuery::from_static(FETCH), RawCodec).await?;
        Ok(answer.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::Conf;

    /// Returns how long the clock takes while a file of these bytes is sent.
    async fn time_to_send(bytes: &[u8], bytes_per_second: u64) -> Duration {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out");
        std::fs::create_dir(&path).unwrap();
        std::fs::write(path.join("file"), bytes).unwrap();
        let file = File::open(path.join("file")).await.unwrap();
        let snapshot = OutgoingSnapshot { at: Position { index: 7, term: 1 }, conf: Conf::default(), path, bytes: 0 };

        let began = Instant::now();
        let mut sent = Box::pin(chunks(file, Arc::new(snapshot), bytes_per_second));
        let mut received = Vec::new();
        while let Some(chunk) = sent.next().await {
            received.extend(unchunk(chunk.unwrap()).unwrap());
            let least = Duration::from_secs_f64(received.len() as f64 / bytes_per_second as f64);
            assert!(began.elapsed() >= least, "{} bytes after {:?}", received.len(), began.elapsed());
        }
        assert!(received == bytes, "all of it, in order");
        began.elapsed()
    }

    // Clients use the disk and the network of the sender too. At the higher rate a chunk takes less
    // than the step of a timer.
    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_sent_at_its_pace() {
        for (half_chunks, bytes_per_second) in [(5, 1 << 20), (200, 512 << 20)] {
            let bytes: Vec<u8> = (0..half_chunks * CHUNK_BYTES / 2).map(|at| (at / 1_000) as u8).collect();
            let most = Duration::from_secs_f64(1.1 * bytes.len() as f64 / bytes_per_second as f64);
            assert!(time_to_send(&bytes, bytes_per_second).await < most, "{bytes_per_second}");
        }
    }

    #[test]
    fn a_slow_disk_reads_for_half_of_the_time() {
        let [quick, slow] = [1, 900].map(|ms| time_for(1 << 20, Duration::from_millis(ms), 1 << 20));
        assert_eq!([quick, slow], [1_000, 1_800].map(Duration::from_millis));
    }
}

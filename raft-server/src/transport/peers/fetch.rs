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
//! Each end passes over a file once, and computes its checksum on the way. The sender holds back
//! the last chunk of a file that differs from the state's record. It cannot check a file that is
//! continued, but the receiver does.
//!
//! Before each file, the rest of the snapshot must fit on the disk, beside the bytes that the
//! member keeps free ([`Peers::keep_free`](super::Peers::keep_free)). Otherwise the transfer is
//! given up, and its files are removed.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use http::uri::PathAndQuery;
use rustix::io::Errno;
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::client::{CallError, FETCH, connect, named, ready};
use super::codec::RawCodec;
use super::link::Link;
use super::registry::PeerRegistry;
use super::stats::{Copying, SnapshotStats};
use crate::position::Position;
use crate::snapshot::{Checksums, OutgoingSnapshot, SnapshotOffer, bytes_in};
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
    local: &Arc<dyn Local>,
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

    let (local, at) = (Arc::clone(local), snapshot.at);
    let doubt = move |error: io::Error| {
        // Those say nothing about the file, and the receiver goes on where it was.
        if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::INTR)) {
            return failed(error);
        }

        tracing::warn!(%error, "send a snapshot; this member verifies its files before it sends another");
        local.snapshot_refused(at);
        failed(error)
    };
    let file = SentFile::open(snapshot, name, offset).await.map_err(doubt.clone())?;
    Ok(Box::pin(chunks(file, bytes_per_second).map(move |chunk| chunk.map_err(doubt.clone()))))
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

/// The rest of a file that is being sent.
struct SentFile {
    /// Keeps the file.
    snapshot: Arc<OutgoingSnapshot>,
    name: String,
    file: File,
    left_bytes: u64,
    /// The checksum of what was read, and that of the state's record. `None`: none is compared.
    checksums: Option<(u32, u32)>,
    buffer: Vec<u8>,
}

impl SentFile {
    async fn open(snapshot: Arc<OutgoingSnapshot>, name: &str, offset: u64) -> io::Result<Self> {
        let mut file = File::open(snapshot.path.join(name)).await?;
        let left_bytes = file.metadata().await?.len().saturating_sub(offset);
        file.seek(io::SeekFrom::Start(offset)).await?;

        let checksums = snapshot.checksums.get(name).filter(|_| offset == 0).map(|recorded| (0, *recorded));
        let buffer = vec![0; CHUNK_BYTES];
        Ok(SentFile { snapshot, name: name.to_owned(), file, left_bytes, checksums, buffer })
    }

    /// Returns no bytes at the end of the file.
    async fn read(&mut self) -> io::Result<&[u8]> {
        let count = self.file.read(&mut self.buffer).await?;
        let bytes = &self.buffer[..count];
        *self.snapshot.read_at.lock() = Some(std::time::Instant::now());
        self.left_bytes = self.left_bytes.saturating_sub(count as u64);

        if let Some((computed, recorded)) = &mut self.checksums {
            *computed = crc32c::crc32c_append(*computed, bytes);
            if self.left_bytes == 0 && computed != recorded {
                return Err(io::Error::other(format!("the checksum of {} does not match", self.name)));
            }
        }
        Ok(bytes)
    }
}

/// Returns the chunks of a file, at a limited rate.
fn chunks(file: SentFile, bytes_per_second: u64) -> impl Stream<Item = io::Result<Bytes>> + Send {
    futures::stream::try_unfold((file, Instant::now()), move |(mut file, due)| async move {
        let began = Instant::now();
        let bytes = file.read().await?;
        if bytes.is_empty() {
            return Ok(None);
        }

        let chunk = chunk(bytes);
        let now = Instant::now();
        let due = due.max(began - MADE_UP_MAX) + time_for(bytes.len(), now - began, bytes_per_second);
        if due > now {
            tokio::time::sleep_until(due).await;
        }
        Ok(Some((chunk, (file, due))))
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
    let mut received = Checksums::new();
    let complete = loop {
        let Some(registry) = registry.upgrade() else { return };
        let url = urls.get(attempts as usize % urls.len().max(1)).cloned().unwrap_or_default();
        match attempt(&registry, &offer, &url, &mut received).await {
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
    let (fetched, received) = (offer.clone(), complete.then_some(received));
    let end = tenure_tasks::spawn_blocking("fetch-snapshot", move || local.snapshot_fetched(fetched, received)).await;
    *registry.copying.lock() = None;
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

/// Fetches what is missing. `received` gets the checksum of each file that is complete.
pub(super) async fn attempt(
    registry: &PeerRegistry,
    offer: &SnapshotOffer,
    url: &str,
    received: &mut Checksums,
) -> Result<(), AttemptError> {
    let own = AttemptError::write;
    let mut source = Source { grpc: ready(connect(&registry.config, url).await?).await?, registry, offer };
    tokio::fs::create_dir_all(&offer.path).await.map_err(own)?;
    let mut chunks = source.ask(LIST, "").await?;
    let files = parse_list(next_chunk(&mut chunks).await?)?;
    let whole_bytes: u64 = files.iter().map(|(_, length)| length).sum();
    let mut rest_bytes = whole_bytes.saturating_sub(bytes_in(&offer.path));
    *registry.copying.lock() = Some(Copying::begin(whole_bytes, rest_bytes));

    for (name, length) in &files {
        if received.contains_key(name) {
            continue;
        }
        // Other work of the member uses the disk meanwhile.
        let room = check_room(&offer.path, rest_bytes, registry.kept_free_bytes.load(Ordering::Relaxed));
        registry.lacks_room.store(matches!(room, Err(AttemptError::NoRoom { .. })), Ordering::Relaxed);
        room?;

        let mut file = ReceivedFile::open(&offer.path.join(name)).await.map_err(own)?;
        if file.bytes < *length {
            rest_bytes = rest_bytes.saturating_sub(length - file.bytes);
            let copied = copy_rest(&mut source, name, &mut file, *length).await;
            // After an error too: the next attempt continues at the end of the file, so no write
            // may be under way then.
            file.file.flush().await.map_err(own)?;
            copied?;
        }
        let is_whole = file.bytes == *length && file.file.metadata().await.map_err(own)?.len() == *length;
        if !is_whole {
            // The file belongs to another snapshot, and is fetched again.
            tokio::fs::remove_file(offer.path.join(name)).await.map_err(own)?;
            return Err(AttemptError::CutOff("a file is longer than it is offered".to_owned()));
        }
        file.file.sync_all().await.map_err(own)?;
        received.insert(name.clone(), file.checksum);
    }
    // One sync of the directory covers the names of all its files.
    let Some(file) = files.first().map(|(name, _)| offer.path.join(name)) else { return Ok(()) };
    let synced = tenure_tasks::spawn_blocking("fetch-snapshot", move || tenure_durable::sync_name(&file)).await;
    synced.unwrap_or_else(|error| Err(error.into())).map_err(own)
}

/// A file, as far as it has arrived.
struct ReceivedFile {
    file: File,
    bytes: u64,
    checksum: u32,
}

impl ReceivedFile {
    /// Creates the file, or reads what an earlier attempt has left.
    async fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).read(true).append(true).open(path).await?;
        let mut received = ReceivedFile { file, bytes: 0, checksum: 0 };
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            match received.file.read(&mut buffer).await? {
                0 => return Ok(received),
                count => received.count(&buffer[..count]),
            }
        }
    }

    fn count(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
    }
}

/// Appends the rest of a file, which has `length` bytes in the end.
async fn copy_rest(
    source: &mut Source<'_>,
    name: &str,
    file: &mut ReceivedFile,
    length: u64,
) -> Result<(), AttemptError> {
    let mut chunks = source.ask(file.bytes, name).await?;
    let written = Arc::new(file.file.try_clone().await.map_err(AttemptError::write)?.into_std().await);
    while file.bytes < length {
        let bytes = next_chunk(&mut chunks).await?;
        file.file.write_all(&bytes).await.map_err(AttemptError::write)?;
        file.count(&bytes);
        if let Some(copying) = &mut *source.registry.copying.lock() {
            copying.count(bytes.len() as u64);
        }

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
        let snapshot = OutgoingSnapshot {
            read_at: None.into(),
            at: Position { index: 7, term: 1 },
            conf: Conf::default(),
            path,
            checksums: Default::default(),
        };

        let file = SentFile::open(Arc::new(snapshot), "file", 0).await.unwrap();

        let began = Instant::now();
        let mut sent = Box::pin(chunks(file, bytes_per_second));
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

    #[tokio::test]
    async fn a_file_that_differs_from_its_record_is_never_sent_whole() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut bytes) = (dir.path().join("out"), vec![7; 2 * CHUNK_BYTES]);
        std::fs::create_dir(&path).unwrap();
        let checksums = [("file".to_owned(), crc32c::crc32c(&bytes))].into();
        let snapshot = Arc::new(OutgoingSnapshot {
            at: Position::default(),
            conf: Conf::default(),
            path,
            checksums,
            read_at: None.into(),
        });

        for sent_well in [[true, true], [true, false]] {
            std::fs::write(snapshot.path.join("file"), &bytes).unwrap();
            let file = SentFile::open(Arc::clone(&snapshot), "file", 0).await.unwrap();
            assert_eq!(chunks(file, u64::MAX).map(|chunk| chunk.is_ok()).collect::<Vec<_>>().await, sent_well);
            bytes[5] ^= 1;
        }
    }

    #[test]
    fn a_slow_disk_reads_for_half_of_the_time() {
        let [quick, slow] = [1, 900].map(|ms| time_for(1 << 20, Duration::from_millis(ms), 1 << 20));
        assert_eq!([quick, slow], [1_000, 1_800].map(Duration::from_millis));
    }
}

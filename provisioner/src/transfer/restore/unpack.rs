//! Finds the database in a file as k3s, RKE2 and Gardener save it: packed once or several times.
//!
//! What must hold: only the database and zip archives are written, into files without a name. A
//! database says how long it is, so content without an end is refused soon after that length.

use std::fs::{self, File};
use std::io::{self, Cursor, IsTerminal as _, Read, Seek as _};
use std::path::{Path, PathBuf};

use flate2::read::ZlibDecoder;
use tenure_etcd_file::{FileError, database_bytes, other_file};
use tokio::sync::watch;

use super::frames::Frames;
use crate::import::{free_bytes, path_of};
use crate::output::bytes;
use crate::transfer::progress::{Progress, ProgressEvent, Step};

/// Bytes by which content is recognized. They have both first pages of a database.
const HEAD_BYTES: u64 = 128 << 10;

/// What a file may have beyond the length of its database. bbolt adds up to 16 MiB of unused pages.
const SPARE_BYTES: u64 = 64 << 20;

/// What an archive may have beside the database, such as an etcd's write-ahead log.
const OTHER_BYTES_MAX: u64 = 4 << 30;

/// What a tar archive may have between two files.
const HEADER_BYTES_MAX: u64 = 1 << 20;

/// Packings inside each other.
const DEPTH_MAX: usize = 4;

/// Why there is no database.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("it cannot be unpacked: {0}: if it is whole, and --spool has room, unpack it yourself")]
    Io(#[from] io::Error),
    #[error("write a file in {dir}: {1}: name another directory with --spool", dir = .0.display())]
    Spool(PathBuf, #[source] io::Error),
    #[error("standard input is a terminal: pipe the snapshot into the command, or name its file")]
    Terminal,
    #[error("it unpacks to far more than its database, or without end: unpack it yourself, and name the database")]
    Endless,
    #[error("the archive has {0} of etcd: unpack it yourself, and name the snapshot or member/snap/db")]
    NotOne(&'static str),
    #[error("it needs {} in {}, which has less free: name another directory with --spool", bytes(*.0), .1.display())]
    Space(u64, PathBuf),
}

/// A database that can be opened by its path for as long as this exists.
pub struct Unpacked {
    path: PathBuf,
    _file: Option<File>,
}

impl Unpacked {
    pub fn path(&self) -> &Path {
        &self.path
    }
}

#[derive(Clone, Copy)]
enum Packing {
    Gzip,
    Zlib,
    Zstd,
    Tar,
    Zip,
}

fn packing_of(head: &[u8]) -> Option<Packing> {
    match head {
        _ if head.get(257..262) == Some(b"ustar") => Some(Packing::Tar),
        [0x1f, 0x8b, ..] => Some(Packing::Gzip),
        [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..] => Some(Packing::Zlib),
        // `pzstd` begins with a frame that decoders skip.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Packing::Zstd),
        [b'P', b'K', 3, 4, ..] => Some(Packing::Zip),
        _ => None,
    }
}

fn head_of(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    input.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// Unpacks a file, a pipe, or standard input as `-`. Anything else stays where it is, and whoever
/// opens it says what is wrong with it. The default of `spool` is the directory of temporary files.
pub async fn unpack(
    path: &Path,
    spool: Option<&Path>,
    tenant: &str,
    progress: &dyn Progress,
) -> Result<Unpacked, UnpackError> {
    if path.to_string_lossy().contains("://") && !path.exists() {
        let next = "save a file with etcdctl snapshot save, or download it, and name that file";
        return Err(FileError::Other { what: "a URL", next }.into());
    }

    let path = path.to_path_buf();
    let spool = spool.map_or_else(std::env::temp_dir, Path::to_path_buf);
    let (tell, mut told) = watch::channel(0);
    let unpacked = tokio::task::spawn_blocking(move || find_database(path, spool, &tell));

    let mut shown = 0;
    while told.changed().await.is_ok() {
        if shown == 0 {
            progress.step(tenant, Step::Unpack).await;
        }
        let done = *told.borrow_and_update();
        progress.event(tenant, ProgressEvent::Written(done - shown));
        shown = done;
    }
    unpacked.await.map_err(io::Error::other)?
}

/// Does the work of [`unpack`]. It blocks, and tells how many bytes have come out of decoders.
fn find_database(path: PathBuf, spool: PathBuf, tell: &watch::Sender<u64>) -> Result<Unpacked, UnpackError> {
    let is_stream = fs::metadata(&path).is_ok_and(|of| !of.is_file() && !of.is_dir());
    let mut input: Box<dyn Read> = if path.as_os_str() == "-" {
        if io::stdin().is_terminal() {
            return Err(UnpackError::Terminal);
        }
        Box::new(io::stdin())
    } else if is_stream || is_packed(&path) {
        Box::new(File::open(&path)?)
    } else {
        return Ok(Unpacked { path, _file: None });
    };
    tempfile::tempfile_in(&spool).map_err(|error| UnpackError::Spool(spool.clone(), error))?;

    let allowed = &OTHER_BYTES_MAX.into();
    let mut search = Search { spool, found: None, databases: 0, passed_over: None, allowed, tell };
    let searched = search.read(&mut input, 0, false);
    if search.allowed.get() == 0 {
        return Err(UnpackError::Endless);
    }
    searched?;

    let missing = search.passed_over.unwrap_or(UnpackError::NotOne("no database"));
    let file = search.found.ok_or(missing)?;
    Ok(Unpacked { path: path_of(&file), _file: Some(file) })
}

fn is_packed(path: &Path) -> bool {
    File::open(path).and_then(|mut file| head_of(&mut file)).is_ok_and(|head| packing_of(&head).is_some())
}

struct Search<'a> {
    spool: PathBuf,
    found: Option<File>,
    /// Databases that were seen, sound or not.
    databases: usize,
    /// Why the first file of an archive was not searched to its end.
    passed_over: Option<UnpackError>,
    /// Bytes that may still come out of decoders.
    allowed: &'a std::cell::Cell<u64>,
    tell: &'a watch::Sender<u64>,
}

/// The output of a decoder. It fails when nothing more is allowed.
struct Counted<'a, R> {
    input: R,
    allowed: &'a std::cell::Cell<u64>,
    tell: Option<&'a watch::Sender<u64>>,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.allowed.set(self.allowed.get().saturating_sub(read as u64));
        if let Some(tell) = self.tell {
            tell.send_modify(|done| *done += read as u64);
        }
        if self.allowed.get() == 0 { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(read) }
    }
}

/// A file of an archive.
struct Entry<R> {
    input: R,
    /// The archive has failed to give its bytes.
    has_failed: bool,
}

impl<R: Read> Read for Entry<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).inspect_err(|_| self.has_failed = true)
    }
}

fn is_named_as_database(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
    name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| ["db", "snap", "snapshot", "backup"].contains(&word))
}

impl Search<'_> {
    /// Looks into one file of an archive. A cut log beside the database must not spoil the archive.
    /// A file that may be another database does, because the sound one may be the older one.
    fn read_entry(&mut self, entry: impl Read, name: &str, depth: usize) -> Result<(), UnpackError> {
        let mut entry = Entry { input: entry, has_failed: false };
        let databases = self.databases;
        match self.read(&mut entry, depth, true) {
            Err(UnpackError::Io(error)) if error.kind() == io::ErrorKind::StorageFull => Err(error.into()),
            Err(error) if !entry.has_failed && self.databases == databases && !is_named_as_database(name) => {
                self.passed_over.get_or_insert(error);
                Ok(())
            }
            read => read,
        }
    }

    /// Looks for the database in some content. An archive may have other files too.
    fn read(&mut self, input: &mut dyn Read, depth: usize, is_in_archive: bool) -> Result<(), UnpackError> {
        let head = head_of(input)?;
        if let Some(length) = database_bytes(&head) {
            return self.keep(&mut Cursor::new(head).chain(input), length, depth);
        }

        let Some(packing) = packing_of(&head) else {
            if is_in_archive {
                return Ok(());
            }
            let error = if head.is_empty() { FileError::Empty } else { other_file(&head[..head.len().min(512)]) };
            return Err(error.into());
        };
        if depth == DEPTH_MAX {
            return Err(UnpackError::Endless);
        }

        let mut input = Cursor::new(head).chain(input);
        let mut decoded = |decoder: &mut dyn Read| {
            let mut counted = Counted { input: decoder, allowed: self.allowed, tell: Some(self.tell) };
            self.read(&mut counted, depth + 1, is_in_archive)
        };
        match packing {
            Packing::Gzip => decoded(&mut Frames::of_gzip(io::BufReader::new(input))),
            Packing::Zlib => decoded(&mut ZlibDecoder::new(input)),
            Packing::Zstd => decoded(&mut Frames::of_zstd(io::BufReader::new(input))?),
            Packing::Tar => {
                // The library reads long names into memory, however long they are.
                let allowed = HEADER_BYTES_MAX.into();
                let mut archive = tar::Archive::new(Counted { input, allowed: &allowed, tell: None });
                for entry in archive.entries()? {
                    let mut entry = entry?;
                    allowed.set(u64::MAX);
                    let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
                    self.read_entry(&mut entry, &name, depth + 1)?;
                    io::copy(&mut Counted { input: entry, allowed: self.allowed, tell: None }, &mut io::sink())?;
                    allowed.set(HEADER_BYTES_MAX);
                }

                // The checksum of a compressed archive is at its end.
                Ok(io::copy(&mut archive.into_inner().input, &mut io::sink()).map(drop)?)
            }
            Packing::Zip => {
                let room = free_bytes(&self.spool)? / 2;
                let copy = self.copy(&mut input, room)?.ok_or_else(|| UnpackError::Space(room, self.spool.clone()))?;

                let mut archive = zip::ZipArchive::new(io::BufReader::new(copy)).map_err(io::Error::from)?;
                for at in 0..archive.len() {
                    let entry = archive.by_index(at).map_err(io::Error::from)?;
                    let name = String::from_utf8_lossy(entry.name_raw()).into_owned();
                    let counted = Counted { input: entry, allowed: self.allowed, tell: Some(self.tell) };
                    self.read_entry(counted, &name, depth + 1)?;
                }
                Ok(())
            }
        }
    }

    fn keep(&mut self, input: &mut dyn Read, length: u64, depth: usize) -> Result<(), UnpackError> {
        self.databases += 1;
        if self.found.is_some() {
            return Err(UnpackError::NotOne("several databases"));
        }
        if free_bytes(&self.spool)? < length {
            return Err(UnpackError::Space(length, self.spool.clone()));
        }

        // The database passes through each decoder.
        self.allowed.set(self.allowed.get() + length * depth as u64);
        self.found = Some(self.copy(input, length + SPARE_BYTES)?.ok_or(UnpackError::Endless)?);
        Ok(())
    }

    /// Returns `None` if there are more than so many bytes.
    fn copy(&self, input: &mut dyn Read, bytes_max: u64) -> io::Result<Option<File>> {
        let mut file = tempfile::tempfile_in(&self.spool)?;
        let copied = io::copy(&mut input.take(bytes_max + 1), &mut file)?;
        file.rewind()?;
        Ok(if copied <= bytes_max { Some(file) } else { None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_passed_over_unless_it_may_be_a_database() {
        let (tell, _) = watch::channel(0);
        let allowed = &OTHER_BYTES_MAX.into();
        let spool = std::env::temp_dir();
        let mut search = Search { spool, found: None, databases: 0, passed_over: None, allowed, tell: &tell };
        let cut_gzip: &[u8] = &[0x1f, 0x8b, 8, 0];
        let names = ["backup/etcd.log.gz", "new.db.gz", "etcd-Snapshot_2.gz"];
        assert_eq!(names.map(|name| search.read_entry(cut_gzip, name, 1).is_ok()), [true, false, false]);
    }
}

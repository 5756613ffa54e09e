//! Changes that wait until all are read, because only then is it known what their keys mean.

use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

use prost::Message as _;
use tempfile::SpooledTempFile;
use tenure_admin_api::v1::KeyChange;

/// Bytes that stay in memory. With more, all go to a file without a name.
const MEMORY_BYTES: usize = 128 << 10;

pub(super) struct ChangeSpool {
    file: BufWriter<SpooledTempFile>,
    count: usize,
}

impl ChangeSpool {
    pub(super) fn new() -> Self {
        ChangeSpool { file: BufWriter::new(SpooledTempFile::new(MEMORY_BYTES)), count: 0 }
    }

    pub(super) fn add(&mut self, change: &KeyChange) -> io::Result<()> {
        let encoded = change.encode_to_vec();
        self.count += 1;
        self.file.write_all(&encoded.len().to_le_bytes())?;
        self.file.write_all(&encoded)
    }

    /// Returns the changes in the order in which they were added.
    pub(super) fn read(self) -> io::Result<impl Iterator<Item = io::Result<KeyChange>>> {
        let mut file = BufReader::new(self.file.into_inner()?);
        file.rewind()?;

        Ok((0..self.count).map(move |_| {
            let mut length = [0; size_of::<usize>()];
            file.read_exact(&mut length)?;
            let mut encoded = vec![0; usize::from_le_bytes(length)];
            file.read_exact(&mut encoded)?;
            KeyChange::decode(&encoded[..]).map_err(io::Error::other)
        }))
    }
}

//! The store that a URL names.

#[cfg(feature = "object-stores")]
mod buckets;
#[cfg(feature = "object-stores")]
mod trust;
#[cfg(feature = "object-stores")]
mod variables;

use std::sync::Arc;
use std::{fmt, io};

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult,
};
use url::Url;

#[cfg(feature = "object-stores")]
use self::buckets::open_bucket;
use crate::error::ArchiveError;
use crate::keys::OperatorKeys;
use crate::v2::folder::{Damages, Folder};
use crate::v2::names::parse_folder;

/// A store, the path of the backups in it, and the keys. [`Archive`](crate::Archive) has one.
#[derive(Clone, Debug)]
pub struct BackupPlace {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) path: Path,
    pub(crate) keys: Arc<OperatorKeys>,
    pub(crate) damages: Damages,
}

impl BackupPlace {
    pub(crate) fn folder(&self, name: &str) -> Folder {
        let BackupPlace { store, path, keys, damages } = self.clone();
        Folder { store, path: path.join(name), name: name.to_string(), keys, damages }
    }

    /// Returns the names of the folders of all cells.
    pub(crate) async fn folders(&self) -> Result<Vec<String>, ArchiveError> {
        let listed = self.store.list_with_delimiter(Some(&self.path)).await?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.filter(|name| parse_folder(name).is_some()).map(str::to_string).collect())
    }
}

impl AsRef<BackupPlace> for BackupPlace {
    fn as_ref(&self) -> &BackupPlace {
        self
    }
}

/// A store in a directory, whose writes and deletions survive a power failure. `LocalFileSystem`
/// syncs a written file, and the directories that the same write has made. It syncs no deletion,
/// and no directory that another write is making or was killed in.
#[derive(Clone, Debug)]
struct DirectoryStore {
    files: LocalFileSystem,
    root: Path,
}

impl DirectoryStore {
    /// Syncs the name of an object, and those of its directories up to that of the backups.
    async fn sync(&self, object: &Path) -> object_store::Result<()> {
        let file = self.files.path_to_filesystem(object)?;
        let root = std::path::Path::new("/").join(self.root.as_ref());

        let synced = tenure_tasks::spawn_blocking("backup-sync", move || sync_names(&file, &root)).await?;
        synced.map_err(|why| object_store::Error::Generic { store: "LocalFileSystem", source: why.into() })
    }
}

fn sync_names(file: &std::path::Path, root: &std::path::Path) -> Result<(), String> {
    // A deletion removes the directories that it leaves empty.
    let mut names = file.ancestors().take_while(|name| name.starts_with(root) || !name.exists());
    names.try_for_each(|name| match tenure_durable::sync_name(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced.map_err(|error| format!("sync the name of {}: {error}", name.display())),
    })
}

impl fmt::Display for DirectoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

type Streamed<T> = BoxStream<'static, object_store::Result<T>>;

#[async_trait::async_trait]
impl ObjectStore for DirectoryStore {
    async fn put_opts(&self, at: &Path, content: PutPayload, options: PutOptions) -> object_store::Result<PutResult> {
        let put = self.files.put_opts(at, content, options).await?;
        self.sync(at).await.map(|()| put)
    }

    fn delete_stream(&self, objects: Streamed<Path>) -> Streamed<Path> {
        let store = self.clone();
        let sync = move |object: Path| {
            let store = store.clone();
            async move { store.sync(&object).await.map(|()| object) }
        };
        self.files.delete_stream(objects).and_then(sync).boxed()
    }

    async fn get_opts(&self, at: &Path, options: GetOptions) -> object_store::Result<GetResult> {
        self.files.get_opts(at, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> Streamed<ObjectMeta> {
        self.files.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> object_store::Result<ListResult> {
        self.files.list_with_delimiter(prefix).await
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        unreachable!("the backup writes each object at once")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> object_store::Result<()> {
        unreachable!("the backup copies no object")
    }
}

#[cfg(not(feature = "object-stores"))]
fn open_bucket(url: &Url) -> object_store::Result<Arc<dyn ObjectStore>> {
    let why = format!("{}:// needs a program that is built with the feature object-stores", url.scheme());
    Err(object_store::Error::NotSupported { source: why.into() })
}

/// Opens the store, and returns it with the path in it. Credentials come from the environment, by
/// the names that the stores' own tools use.
pub(crate) fn open(text: &str) -> Result<(Arc<dyn ObjectStore>, Path), ArchiveError> {
    let wrong = || ArchiveError::Url(text.to_string());
    let url = Url::parse(text.trim()).map_err(|_| wrong())?;

    // People end a path with a slash, or double one.
    let parts = url.path_segments().into_iter().flatten().filter(|part| !part.is_empty());
    let path = Path::from_url_path(parts.collect::<Vec<_>>().join("/")).map_err(|_| wrong())?;

    let has_bucket = url.host_str().is_some_and(|host| !host.is_empty());
    let store: Arc<dyn ObjectStore> = match url.scheme() {
        "s3" | "gs" | "az" if has_bucket => open_bucket(&url)?,
        "file" if !has_bucket && url.path() != "/" => {
            let files = LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true);
            Arc::new(DirectoryStore { files, root: path.clone() })
        }
        _ => return Err(wrong()),
    };
    Ok((store, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_a_directory_or_a_bucket() {
        for (url, path) in [
            ("file:///var/backups/tenure", "var/backups/tenure"),
            (" file:///var//backups/tenure/\n", "var/backups/tenure"),
            ("file:///with%20space", "with space"),
        ] {
            assert_eq!(open(url).unwrap().1.as_ref(), path);
        }
        for url in ["", "/var/backups", "file://var/backups", "file:///", "s3:///path", "ftp://host/path", "s3:bucket"]
        {
            assert!(matches!(open(url), Err(ArchiveError::Url(_))), "{url}");
        }
    }
}

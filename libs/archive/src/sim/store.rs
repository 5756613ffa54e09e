//! An object store in memory that is slow, goes away, and applies writes that it has failed.
//!
//! It fails a range that covers a whole object, as `object_store` does when a store answers 200.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const PAGE_NAMES: usize = 1_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mood {
    #[default]
    Well,
    Slow,
    Away,
    /// A write fails, and its object appears some seconds later.
    Late,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    Lost,
    Changed,
    Denied,
}

pub(super) const HARMS: [Harm; 3] = [Harm::Lost, Harm::Changed, Harm::Denied];

/// Each with the second at which it was written.
pub(super) type Objects = BTreeMap<Path, (Bytes, u64)>;

#[derive(Debug)]
pub(super) struct Bucket {
    pub(super) objects: Objects,
    pub(super) mood: Mood,
    /// How far the store's own clock is ahead, as that of a directory on the leader's disk may be.
    pub(super) ahead_seconds: u64,
    /// A read of more bytes fails.
    pub(super) read_bytes_max: u64,
    pub(super) serves_ranges: bool,
    /// These objects are listed, and cannot be read.
    pub(super) denied: BTreeSet<Path>,
    /// A younger object cannot be deleted.
    pub(super) locked_seconds: u64,
    /// All but deletions. A listing takes one for each thousand names.
    pub(super) requests: usize,
    pub(super) read_bytes: u64,
    pub(super) refused_deletions: usize,
    began: Instant,
}

#[derive(Clone, Debug)]
pub(super) struct SimStore(pub(super) Arc<Mutex<Bucket>>);

impl SimStore {
    pub(super) fn with(objects: Objects) -> Self {
        SimStore(Arc::new(Mutex::new(Bucket {
            objects,
            mood: Mood::Well,
            ahead_seconds: 0,
            read_bytes_max: u64::MAX,
            serves_ranges: true,
            denied: BTreeSet::new(),
            locked_seconds: 0,
            requests: 0,
            read_bytes: 0,
            refused_deletions: 0,
            began: Instant::now(),
        })))
    }

    /// Returns a copy that is well, and counts only what the caller asks of it.
    pub(super) fn replica(&self) -> Self {
        let bucket = self.0.lock();
        let replica = SimStore::with(bucket.objects.clone());
        replica.0.lock().denied.clone_from(&bucket.denied);
        replica
    }

    pub(super) fn harm(&self, path: &Path, harm: Harm) {
        let mut bucket = self.0.lock();
        let Some((content, _)) = bucket.objects.get_mut(path) else { return };
        match harm {
            Harm::Lost => _ = bucket.objects.remove(path),
            Harm::Changed => *content = vec![0; content.len()].into(),
            Harm::Denied => _ = bucket.denied.insert(path.clone()),
        }
    }

    fn insert(&self, path: Path, content: Bytes) {
        let mut bucket = self.0.lock();
        let seconds = bucket.began.elapsed().as_secs() + bucket.ahead_seconds;
        bucket.objects.insert(path, (content, seconds));
    }

    fn below(&self, folder: &Path) -> Vec<ObjectMeta> {
        let prefix = format!("{folder}/");
        let bucket = self.0.lock();
        let below = bucket.objects.iter().filter(|(path, _)| path.as_ref().starts_with(&prefix));
        below.map(|(path, object)| meta(path, object)).collect()
    }

    async fn answer(&self) -> Result<()> {
        self.0.lock().requests += 1;
        let mood = self.0.lock().mood;
        match mood {
            Mood::Well | Mood::Late => {}
            Mood::Slow => sleep(Duration::from_millis(300)).await,
            Mood::Away => {
                sleep(Duration::from_millis(100)).await;
                return Err(away());
            }
        }
        Ok(())
    }
}

fn away() -> Error {
    Error::Generic { store: "sim", source: "away".into() }
}

fn meta(path: &Path, (content, seconds): &(Bytes, u64)) -> ObjectMeta {
    let last_modified = (UNIX_EPOCH + Duration::from_secs(*seconds)).into();
    ObjectMeta { location: path.clone(), last_modified, size: content.len() as u64, e_tag: None, version: None }
}

impl std::fmt::Display for SimStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("sim")
    }
}

#[async_trait::async_trait]
impl ObjectStore for SimStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, _: PutOptions) -> Result<PutResult> {
        self.answer().await?;
        let (store, path, content) = (self.clone(), path.clone(), Bytes::from(payload));
        if self.0.lock().mood == Mood::Late && !path.as_ref().contains("/keys/") {
            tokio::spawn(async move {
                sleep(Duration::from_secs(4)).await;
                store.insert(path, content);
            });
            return Err(away());
        }
        self.insert(path, content);
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.answer().await?;
        let missing = || Error::NotFound { path: path.to_string(), source: "missing".into() };
        let object = self.0.lock().objects.get(path).cloned().ok_or_else(missing)?;
        let all = object.0.len() as u64;
        let range = options.range.as_ref().map_or(Ok(0..all), |range| range.as_range(all)).map_err(|_| away())?;
        let mut bucket = self.0.lock();
        if bucket.denied.contains(path) {
            return Err(Error::PermissionDenied { path: path.to_string(), source: "archived".into() });
        }
        bucket.read_bytes += range.end - range.start;
        let is_partial = bucket.serves_ranges && range != (0..all);
        if (options.range.is_some() && !is_partial) || range.end - range.start > bucket.read_bytes_max {
            return Err(Error::Generic { store: "sim", source: "not served".into() });
        }
        let content = object.0.slice(usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap());
        let payload = GetResultPayload::Stream(stream::iter([Ok(content)]).boxed());
        Ok(GetResult {
            payload,
            meta: meta(path, &object),
            range,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |path: Path| {
            let mut bucket = store.0.lock();
            let now = bucket.began.elapsed().as_secs() + bucket.ahead_seconds;
            if bucket
                .objects
                .get(&path)
                .is_some_and(|(_, written)| now.saturating_sub(*written) < bucket.locked_seconds)
            {
                bucket.refused_deletions += 1;
                return std::future::ready(Err(Error::Generic { store: "sim", source: "locked".into() }));
            }
            let deleted = (bucket.mood != Mood::Away).then(|| bucket.objects.remove(&path));
            std::future::ready(deleted.map(|_| path).ok_or_else(away))
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix, offset) = (self.clone(), prefix.unwrap().clone(), offset.clone());
        let listed = async move {
            store.answer().await?;
            let mut objects = store.below(&prefix);
            objects.retain(|object| object.location > offset);
            for _ in 0..objects.len() / PAGE_NAMES {
                store.answer().await?;
            }
            Ok::<_, Error>(stream::iter(objects).map(Ok))
        };
        stream::once(listed).try_flatten().boxed()
    }

    /// Returns the folders alone.
    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.unwrap();
        let folder = |object: &ObjectMeta| {
            let (name, _) = object.location.as_ref()[prefix.as_ref().len() + 1..].split_once('/')?;
            Some(prefix.clone().join(name))
        };
        self.answer().await?;
        let folders: BTreeSet<Path> = self.below(prefix).iter().filter_map(folder).collect();
        self.0.lock().requests += folders.len() / PAGE_NAMES;
        Ok(ListResult { common_prefixes: Vec::from_iter(folders), objects: Vec::new(), extensions: Default::default() })
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("the backup writes each object at once")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("the backup copies no object")
    }
}

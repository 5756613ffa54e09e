//! What the commands of this folder share.

use std::path::Path;

use anyhow::bail;
use serde_json::{Value, json};
use tenure_kube_data::ObjectName;
use tenure_provisioner::output::{Format, shell_word};
use tenure_provisioner::past::{PastError, PastReader};
use tenure_provisioner::restore::FileHistory;
use tenure_provisioner::selection::KeySelection;
use tenure_provisioner::transfer::restore::check_file;
use tenure_provisioner::transfer::restore::unpack::unpack;
use tenure_provisioner::transfer::{Progress as _, ProgressEvent, Step};

use crate::commands::terminal::Terminal;
use crate::target::{Mistake, Target};

/// What each of the commands has.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub(super) target: &'a Target,
    pub(super) format: Format,
    pub(super) terminal: &'a Terminal,
}

impl<'a> Reading<'a> {
    pub(super) async fn open(self, name: &str) -> anyhow::Result<PastReader<'a>> {
        let as_file = || format!("to read a snapshot, give tenant inspect or tenant show --from {}", shell_word(name));
        if name.contains(['.', '/']) {
            bail!(Mistake(format!("{name:?} is no tenant's name: name the tenant first; {}", as_file())));
        }

        let cells = match self.target.reached_for(name).await {
            Err(error) if Path::new(name).is_file() => return Err(error.context(as_file())),
            cells => cells?,
        };
        Ok(PastReader::open(cells, name, self.terminal).await?)
    }

    /// Opens an etcd's file, and has `read` go through it on a thread. `read` tells its bytes.
    pub(super) async fn in_file<T: Send + 'static>(
        self,
        path: &Path,
        spool: Option<&Path>,
        read: impl FnOnce(&FileHistory, &dyn Fn(u64)) -> Result<T, PastError> + Send + 'static,
    ) -> anyhow::Result<T> {
        const NAME: &str = "the file";
        let unpacked = unpack(path, spool, NAME, self.terminal).await?;
        let file = check_file(unpacked.path(), KeySelection::default(), true, NAME, self.terminal).await?;
        self.pause(NAME);

        self.terminal.step(NAME, Step::Read).await;
        let bar = self.terminal.bar(NAME);
        let found = tokio::task::spawn_blocking(move || read(&file, &|bytes| bar.inc(bytes))).await?;
        self.pause(NAME);
        Ok(found?)
    }

    /// Clears the progress, before anything is printed.
    pub(super) fn pause(self, name: &str) {
        self.terminal.event(name, ProgressEvent::Ended);
    }
}

pub(super) const OBJECT_HEAD: [&str; 3] = ["NAMESPACE", "RESOURCE", "NAME"];

pub(super) fn object_row(object: &ObjectName) -> [String; 3] {
    let or_dash = |text: &String| if text.is_empty() { "-".to_string() } else { text.clone() };
    [&object.namespace, &object.resource, &object.name].map(or_dash)
}

/// Adds the name of an object to some data.
pub(super) fn with_object(mut data: Value, object: &ObjectName) -> Value {
    data["namespace"] = json!(object.namespace);
    data["resource"] = json!(object.resource);
    data["name"] = json!(object.name);
    data
}

/// Returns a variant as the word that is printed.
pub(super) fn word_of(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

//! What the commands of this folder share.

use serde_json::{Value, json};
use tenure_kube_data::ObjectName;
use tenure_provisioner::output::Format;
use tenure_provisioner::past::PastReader;
use tenure_provisioner::transfer::{Progress as _, ProgressEvent};

use crate::commands::terminal::Terminal;
use crate::target::Target;

/// What each of the commands has.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub(super) target: &'a Target,
    pub(super) format: Format,
    pub(super) terminal: &'a Terminal,
}

impl<'a> Reading<'a> {
    pub(super) async fn open(self, name: &str) -> anyhow::Result<PastReader<'a>> {
        Ok(PastReader::open(self.target.reached_for(name).await?, name, self.terminal).await?)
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
    (data["namespace"], data["resource"], data["name"]) =
        (json!(object.namespace), json!(object.resource), json!(object.name));
    data
}

/// Returns a variant as the word that is printed.
pub(super) fn word_of(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

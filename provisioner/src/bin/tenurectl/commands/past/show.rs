//! `tenant show`.

use std::io::{IsTerminal as _, Write as _};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use tenure_kube_data::{KubeObject, Undecoded};
use tenure_provisioner::output::{self, Format, printable};
use tenure_provisioner::past::state;

use super::reading::Reading;
use crate::args::past::{ShowArgs, moment_of};
use crate::commands::print::print;

pub(super) async fn run(reading: Reading<'_>, args: ShowArgs) -> anyhow::Result<()> {
    let wanted = args.object()?;
    let (name, version, deleted_at) = match &args.file.from {
        Some(path) => {
            let found = reading.in_file(path, args.file.spool.as_deref(), move |file, progress| {
                state::object_in_file(file, (&wanted, args.namespace), progress)
            });
            found.await.with_context(|| format!("read {}", path.display()))?
        }
        None => {
            let mut reader = reading.open(&args.name).await?;
            let at = moment_of(args.at.at, args.at.at_revision);
            let (name, version) = state::object(&mut reader, (&wanted, args.namespace), at).await?;
            (name, version, None)
        }
    };
    reading.pause(&args.name);

    let decoded = KubeObject::decode(&version.value);
    let shown = printable(&name.to_string());
    if let Some(revision) = deleted_at {
        eprintln!("tenurectl: warning: {shown} was deleted at revision {revision}, and this is its last version");
    }

    let is_named_secret = name.is("secrets") || (name.is("configmaps") && name.name.starts_with("sh.helm.release."));
    let has_secrets = match &decoded {
        Ok(object) => object.has_secrets(),
        Err(why) => is_named_secret && !matches!(why, Undecoded::Encrypted(_)),
    };
    let masks = has_secrets && !args.show_secrets;
    if args.raw {
        ensure!(!masks, "{name} has secrets, and its bytes cannot be masked: add --show-secrets");
        return print_raw(&version.value);
    }

    let mut object = match decoded {
        Ok(object) if object.is_kind_known => object,
        Ok(KubeObject { json, .. }) => {
            bail!(
                "{name} is protobuf of the unknown kind {} {}: --raw prints its bytes",
                json["apiVersion"],
                json["kind"]
            )
        }
        Err(why) => bail!("{name} cannot be shown: {why}; --raw prints its bytes"),
    };

    eprintln!("tenurectl: this is {shown} as revision {} wrote it", version.revision);
    if object.unknown_fields > 0 {
        eprintln!(
            "tenurectl: warning: {} fields are left out, because this release cannot read them; --raw has all",
            object.unknown_fields
        );
    }

    if masks {
        object.mask();
        make_invalid(&mut object.json);
        eprintln!("tenurectl: its data and annotations are masked; --show-secrets prints them");
    }
    if !args.show_managed_fields {
        object.remove_managed_fields();
    }

    print(&match reading.format {
        Format::Json => output::data(Format::Json, &object.json),
        Format::Table if !args.show_managed_fields => for_apply(object),
        Format::Table | Format::Yaml => output::manifest(&object.json),
    })
}

fn print_raw(value: &[u8]) -> anyhow::Result<()> {
    if std::io::stdout().is_terminal() {
        return print(&format!("{}\n", value.escape_ascii()));
    }
    std::io::stdout().write_all(value).and_then(|()| std::io::stdout().flush()).context("print")
}

/// Adds a label that no kube-apiserver takes. It would take `<masked>` as an annotation or as the
/// data of a ConfigMap, and so lose the real text.
fn make_invalid(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut)
        && let Some(labels) = metadata.entry("labels").or_insert(json!({})).as_object_mut()
    {
        labels.insert("tenure.dev/masked".to_string(), json!("do not apply"));
    }
}

/// Returns YAML that `kubectl apply` takes. What is in the way of that follows as a comment.
fn for_apply(mut object: KubeObject) -> String {
    let assigned = object.split_off_assigned();
    let mut text = output::manifest(&object.json);
    if assigned != json!({}) {
        text.push_str("# Also stored, and left out for kubectl apply (-o yaml prints all):\n");
        text.extend(output::manifest(&assigned).lines().map(|line| format!("#   {line}\n")));
    }
    text
}

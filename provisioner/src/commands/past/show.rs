//! `tenant show`.

use std::io::{IsTerminal as _, Write as _};

use anyhow::{Context as _, bail, ensure};
use tenure_kube_data::{KubeObject, Undecoded};
use tenure_provisioner::output::{self, Format, printable};
use tenure_provisioner::past::state;

use super::reading::Reading;
use crate::args::past::{ShowArgs, moment_of};
use crate::commands::print::print;

pub(super) async fn run(reading: Reading<'_>, args: ShowArgs) -> anyhow::Result<()> {
    let (mut reader, at) = (reading.open(&args.name).await?, moment_of(args.at.at, args.at.at_revision));
    let (name, version) = state::object(&mut reader, (&args.object, args.namespace), at).await?;
    reading.pause(&args.name);
    let (decoded, shown) = (KubeObject::decode(&version.value), printable(&name.to_string()));
    let is_secret = decoded
        .as_ref()
        .map_or_else(|why| name.is("secrets") && !matches!(why, Undecoded::Encrypted(_)), KubeObject::is_secret);
    let masks = is_secret && !args.show_secrets;
    if args.raw {
        ensure!(!masks, "{name} is a Secret, whose bytes cannot be masked: add --show-secrets");
        return match std::io::stdout().is_terminal() {
            true => print(&format!("{}\n", version.value.escape_ascii())),
            false => {
                std::io::stdout().write_all(&version.value).and_then(|()| std::io::stdout().flush()).context("print")
            }
        };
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
            "tenurectl: warning: {} fields are left out, because this release does not know them; --raw has all",
            object.unknown_fields
        );
    }
    if masks {
        object.mask();
        eprintln!("tenurectl: its data and annotations are masked; --show-secrets prints them");
    }
    if !args.show_managed_fields {
        object.remove_managed_fields();
    }
    print(&if reading.format == Format::Json {
        output::data(Format::Json, &object.json)
    } else {
        output::manifest(&object.json)
    })
}

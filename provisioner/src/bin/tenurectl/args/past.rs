//! The commands that look into a tenant and its past.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, value_parser};
use tenure_admin_api::v1::PastMoment;
use tenure_provisioner::output::shell_word;

use super::moment::moment;
use super::objects::{ObjectArgs, objects_of, word};
use super::undo::UndoArgs;
use crate::target::Mistake;

#[derive(Subcommand)]
pub(crate) enum PastCommands {
    /// Shows what fills a tenant or an etcd snapshot, and who writes most.
    ///
    /// The output has the tenant's limit, the bytes by control plane, resource and namespace, the
    /// writes by controller, and the objects with the most bytes, history and writes.
    Inspect(InspectArgs),
    /// Lists the objects created, changed and deleted between two moments.
    Diff(DiffArgs),
    /// Lists each change of a tenant's objects, with its time and field manager.
    ///
    /// The oldest change comes first. Without --from the list covers the hour before --to. Without
    /// a backup it covers all since the last compaction.
    Log(LogArgs),
    /// Prints a Kubernetes object as it is or was, of a tenant or an etcd snapshot.
    ///
    /// The output is YAML that kubectl apply takes. With -o yaml or -o json it has all that is
    /// stored, such as the UID. To see the tenant itself, use `tenant get`.
    Show(ShowArgs),
    /// Brings back deleted or changed objects, namespaces or Helm releases, while the tenant
    /// serves.
    ///
    /// The command shows its plan and asks before it writes. It exits with 1 if an object cannot
    /// come back. If the command is interrupted, run it again and it continues.
    Undo(UndoArgs),
}

/// Returns the moment of a pair of flags. Without either it is the default.
pub(crate) fn moment_of(seconds: Option<i64>, revision: Option<i64>) -> PastMoment {
    PastMoment { seconds: seconds.map_or(0, |seconds| seconds.max(1)), revision: revision.unwrap_or(0) }
}

#[derive(Args)]
pub(crate) struct AtArgs {
    /// As of this moment, such as 2026-01-31T12:00:00Z, "yesterday 14:00" or -10m. Default: now.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    pub(crate) at: Option<i64>,
    /// As of this revision.
    #[arg(long, value_name = "REVISION", conflicts_with = "at", value_parser = value_parser!(i64).range(1..), hide_short_help = true)]
    pub(crate) at_revision: Option<i64>,
}

#[derive(Args)]
pub(crate) struct FileArgs {
    /// Reads this snapshot or database of an etcd, and needs no cell. It may be packed with zip,
    /// gzip, zlib, zstd or tar; - is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["at", "at_revision"])]
    pub(crate) from: Option<PathBuf>,
    /// Directory in which --from is unpacked. Default: that of the system for temporary files.
    #[arg(long, value_name = "DIR", requires = "from", hide_short_help = true)]
    pub(crate) spool: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct SpanArgs {
    /// Begins at this moment, such as 2026-01-31T12:00:00Z, "yesterday 14:00" or -10m.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    pub(crate) from: Option<i64>,
    /// Begins after this revision.
    #[arg(long, value_name = "REVISION", conflicts_with = "from", value_parser = value_parser!(i64).range(1..), hide_short_help = true)]
    pub(crate) from_revision: Option<i64>,
    /// Ends before this moment. Default: now.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    pub(crate) to: Option<i64>,
    /// Ends with this revision.
    #[arg(long, value_name = "REVISION", conflicts_with = "to", value_parser = value_parser!(i64).range(1..), hide_short_help = true)]
    pub(crate) to_revision: Option<i64>,
}

#[derive(Args)]
#[command(override_usage = "tenurectl tenant inspect [OPTIONS] <NAME> [OBJECT]...
       tenurectl tenant inspect [OPTIONS] --from <FILE> [OBJECT]...")]
pub(crate) struct InspectArgs {
    /// Name of the tenant. With --from there is none, and this is the first OBJECT.
    #[arg(required_unless_present = "from", value_parser = word)]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) file: FileArgs,
    #[command(flatten)]
    pub(crate) at: AtArgs,
    #[command(flatten)]
    pub(crate) objects: ObjectArgs,
    /// Most rows of each table, from 1 to 1000. JSON and YAML have all resources and namespaces.
    #[arg(long, value_name = "NUMBER", default_value_t = 10, value_parser = value_parser!(u16).range(1..=1000))]
    pub(crate) rows: u16,
}

#[derive(Args)]
#[command(group(ArgGroup::new("beginning").args(["from", "from_revision"]).required(true)))]
#[command(override_usage = "tenurectl tenant diff [OPTIONS] <NAME> [OBJECT]... --from <TIME>")]
pub(crate) struct DiffArgs {
    /// Name of the tenant.
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) objects: ObjectArgs,
    #[command(flatten)]
    pub(crate) span: SpanArgs,
    /// Also lists the fields that differ in each changed or recreated object, with both values.
    #[arg(long)]
    pub(crate) fields: bool,
    /// With --fields: prints the values of Secrets and Helm releases, which are masked otherwise.
    #[arg(long, requires = "fields")]
    pub(crate) show_secrets: bool,
}

#[derive(Args)]
pub(crate) struct LogArgs {
    /// Name of the tenant.
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) objects: ObjectArgs,
    #[command(flatten)]
    pub(crate) span: SpanArgs,
    /// Only deletions, and objects that are marked for deletion, such as one that waits for its
    /// finalizers.
    #[arg(long)]
    pub(crate) deletions: bool,
}

#[derive(Args)]
#[command(override_usage = "tenurectl tenant show [OPTIONS] <NAME> <OBJECT>
       tenurectl tenant show [OPTIONS] --from <FILE> <OBJECT>")]
pub(crate) struct ShowArgs {
    /// Name of the tenant. With --from there is none, and this is the OBJECT.
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) file: FileArgs,
    /// RESOURCE/NAME or RESOURCE NAME as kubectl takes them, or a key.
    #[arg(value_name = "OBJECT", value_parser = word)]
    words: Vec<String>,
    /// Namespace of the object. Default: the only one that has it.
    #[arg(short, long, value_name = "NAME", value_parser = word)]
    pub(crate) namespace: Option<String>,
    #[command(flatten)]
    pub(crate) at: AtArgs,
    /// Prints the stored bytes, whatever they are. On a terminal they are escaped.
    #[arg(long, hide_short_help = true)]
    pub(crate) raw: bool,
    /// Prints the data and the annotations of a Secret or of a Helm release, which are masked
    /// otherwise.
    #[arg(long)]
    pub(crate) show_secrets: bool,
    /// Keeps metadata.managedFields, and all else that is stored.
    #[arg(long, conflicts_with = "raw", hide_short_help = true)]
    pub(crate) show_managed_fields: bool,
}

impl ShowArgs {
    /// Returns the object, as `RESOURCE/NAME` or as a key.
    ///
    /// # Errors
    /// If the words name none, or several.
    pub(crate) fn object(&self) -> Result<String, Mistake> {
        let mut words = self.words.clone();
        if self.file.from.is_some() {
            words.insert(0, self.name.clone());
        }

        let name = shell_word(&self.name);
        match &objects_of(&words)[..] {
            [object] => Ok(object.clone()),
            [] => Err(Mistake(format!(
                "name an object, as in tenurectl tenant show {name} deployment/web; tenurectl tenant get {name} shows \
                 the tenant itself"
            ))),
            several => Err(Mistake(format!("tenant show prints one object: choose one of {}", several.join(", ")))),
        }
    }
}

#[derive(Args)]
pub(crate) struct ReportArgs {
    /// Name of a tenant. Default: all tenants of all known cells.
    pub(crate) tenant: Option<String>,
    /// The file that is written, or - for standard output.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: PathBuf,
    /// Draws writes and deletions from this moment on. Default: -24h for a tenant, and -1h for all.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    pub(crate) from: Option<i64>,
}

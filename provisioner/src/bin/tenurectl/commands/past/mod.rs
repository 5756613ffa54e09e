//! The commands that look into a tenant and its past, and `report`. The library reads and decides,
//! and these print.

mod changes;
mod inspect;
mod reading;
mod show;
mod undo;

use anyhow::Context as _;
use tenure_provisioner::files::{self, Mode};
use tenure_provisioner::fleet::check::check;
use tenure_provisioner::output::Format;
use tenure_provisioner::report::FleetReport;

use self::reading::Reading;
use crate::args::past::{PastCommands, ReportArgs};
use crate::commands::print::{print, unless_unread};
use crate::commands::terminal::Terminal;
use crate::target::{Target, complete};

pub(super) async fn run(target: &Target, format: Format, command: PastCommands) -> anyhow::Result<()> {
    let only_prints = !matches!(command, PastCommands::Undo(_));
    let terminal = Terminal::default();
    let context = Reading { target, format, terminal: &terminal };

    let ended = async {
        match command {
            PastCommands::Inspect(args) => inspect::run(context, args).await,
            PastCommands::Diff(args) => changes::diff(context, args).await,
            PastCommands::Log(args) => changes::log(context, args).await,
            PastCommands::Show(args) => show::run(context, args).await,
            PastCommands::Undo(args) => undo::run(context, args).await,
        }
    };

    let ended = tokio::select! {
        ended = ended => ended,
        never = terminal.write_lines() => never,
    };
    if only_prints { unless_unread(ended) } else { ended }
}

pub(super) async fn report(target: &Target, args: ReportArgs) -> anyhow::Result<()> {
    let terminal = Terminal::default();
    let gather = async {
        anyhow::Ok(match &args.tenant {
            Some(name) => {
                let mut reader = Reading { target, format: Format::Table, terminal: &terminal }.open(name).await?;
                FleetReport::of_tenant(Vec::new(), &mut reader, args.from).await?
            }
            None => {
                let chosen = target.chosen().await?;
                let known = target.known_cells()?.cells;
                let checked = check(&chosen, chosen == known).await;
                FleetReport::of_fleet(checked, &chosen, args.from, &terminal).await
            }
        })
    };

    let report = tokio::select! {
        report = gather => report?,
        never = terminal.write_lines() => never,
    };
    drop(terminal);

    if matches!(args.out.to_str(), Some("-" | "/dev/stdout")) {
        print(&report.html())?;
    } else {
        let path = std::path::absolute(&args.out).with_context(|| format!("write {}", args.out.display()))?;
        files::write(&path, report.html().as_bytes(), Mode::Private)
            .with_context(|| format!("write {}", path.display()))?;
    }

    for error in &report.missing {
        eprintln!("tenurectl: warning: {error}");
    }
    complete(report.missing.len())
}

//! Shows the progress of procedures on standard error.

use std::collections::HashMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};
use parking_lot::Mutex;
use tenure_provisioner::output;
use tenure_provisioner::transfer::{Progress, ProgressEvent, Step};

/// Time between two of the lines that stand in for bars.
const LINE_PERIOD: Duration = Duration::from_secs(5);

const WITH_END: &str = "{prefix}: {msg} [{wide_bar}] {bytes}/{total_bytes}, {bytes_per_sec}, {eta} left";
const WITHOUT_END: &str = "{prefix}: {msg} {bytes}, {bytes_per_sec}, {elapsed}";
const TEXT_ALONE: &str = "{spinner} {prefix}: {msg}";

/// A bar for each tenant under way. They are cleared when this is dropped.
#[derive(Default)]
pub(super) struct Terminal {
    all: MultiProgress,
    bars: Mutex<HashMap<String, ProgressBar>>,
}

impl Terminal {
    pub(super) fn bar(&self, tenant: &str) -> ProgressBar {
        let new = || ProgressBar::new(0).with_style(style(WITHOUT_END)).with_finish(ProgressFinish::AndClear);
        let add = || self.all.add(new().with_prefix(tenant.to_string()));
        self.bars.lock().entry(tenant.to_string()).or_insert_with(add).clone()
    }

    /// Writes a line for each tenant every few seconds, unless there is a terminal. Never ends.
    pub(super) async fn write_lines<T>(&self) -> T {
        loop {
            tokio::time::sleep(LINE_PERIOD).await;
            if std::io::stderr().is_terminal() {
                continue;
            }

            for (tenant, bar) in self.bars.lock().iter() {
                let bytes = match bar.length() {
                    None | Some(0) if bar.position() == 0 => String::new(),
                    None | Some(0) => format!(": {}", output::bytes(bar.position())),
                    Some(total) => format!(": {} of {}", output::bytes(bar.position()), output::bytes(total)),
                };
                eprintln!("tenurectl: {tenant}: {}{bytes}", bar.message());
            }
        }
    }

    fn restyled_bar(&self, tenant: &str, template: &str, total: u64) -> ProgressBar {
        let bar = self.bar(tenant);
        bar.set_style(style(template));
        bar.set_length(total);
        bar
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is valid").progress_chars("=> ")
}

#[tonic::async_trait]
impl Progress for Terminal {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the name of any other step is one word")]
    async fn step(&self, tenant: &str, step: Step) {
        self.bar(tenant).set_message(match step {
            Step::FetchSnapshot => "fetch a snapshot".to_string(),
            Step::CutOver => "cut over".to_string(),
            Step::Pause | Step::WriteRest | Step::Await | Step::LetGo | Step::Serve => "hand over".to_string(),
            Step::DeleteCopy => "delete the copy".to_string(),
            step => format!("{step:?}").to_lowercase(),
        });
    }

    fn event(&self, tenant: &str, event: ProgressEvent) {
        match event {
            ProgressEvent::Bytes { done, total } => self.restyled_bar(tenant, WITH_END, total).set_position(done),
            ProgressEvent::Written(bytes) => self.bar(tenant).inc(bytes),
            ProgressEvent::State(text) => {
                let bar = self.restyled_bar(tenant, TEXT_ALONE, 0);
                bar.set_position(0);
                bar.set_message(text);
            }
            ProgressEvent::TransferNotice(notice) => self.all.suspend(|| eprintln!("tenurectl: {notice}")),
            ProgressEvent::Ended => drop(self.bars.lock().remove(tenant)),
        }
    }
}

//! What the help has besides clap's own parts: the commands by task, and the examples.
//!
//! Both go into a command's template. clap wraps no template, so an example stays a command that
//! can be copied, however narrow the terminal is.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// The help is as wide as the terminal, up to this.
pub(super) const COLUMNS_MAX: usize = 100;

/// Every command, under the task that it is for.
pub(super) const TASKS: &[(&str, &[&str])] = &[
    ("Create and delete tenants", &["tenant create", "tenant list", "tenant get", "tenant labels", "tenant delete"]),
    ("Give clients access", &["tenant credentials", "tenant rotate", "tenant revoke", "tenant trusted-ca"]),
    ("Find what is wrong", &["check", "top", "report", "cell status", "tenant clients"]),
    ("Look inside a tenant", &["tenant inspect", "tenant usage", "tenant log", "tenant diff", "tenant show"]),
    ("Get data back", &["tenant undo", "tenant restore", "tenant undelete", "cell restore"]),
    (
        "Migrate, copy and move tenants",
        &["tenant import", "tenant mirror", "tenant snapshot", "tenant clone", "tenant move"],
    ),
    ("Set limits and free space", &["tenant limits", "cell limits", "tenant compact", "tenant disarm"]),
    (
        "Suspend and protect tenants",
        &["tenant suspend", "tenant read-only", "tenant resume", "tenant protect", "tenant unprotect"],
    ),
    (
        "Look after the backup",
        &["backup status", "backup list", "backup verify", "backup cells", "backup keys", "backup shred"],
    ),
    (
        "Set up cells",
        &["cell init", "cell add", "cell list", "cell access", "cell admin-credentials", "cell certificates"],
    ),
    (
        "Fill and empty cells",
        &["cell capacity", "cell cordon", "cell uncordon", "cell drain", "cell retire", "cell remove"],
    ),
    ("Replace a cell's CA", &["cell check-ca"]),
    ("Reach a rebuilt cell", &["cell bind"]),
    ("Reach cells in Kubernetes", &["cell discover", "cell relay"]),
    ("Upgrade cells", &["cell finalize", "cell downgrade", "cell skip"]),
    ("Set up your shell", &["completion"]),
];

/// A line `== COMMAND` begins the examples of a command, and an empty line separates them.
const EXAMPLES: &str = include_str!("examples.txt");

/// Adds the tasks and the examples to the help of the program and of all its commands.
pub(super) fn complete(program: Command) -> Command {
    let name = program.get_name().to_string();
    with_template(program, &name)
}

/// Words of other programs, each with the word that a command has for the same here.
const SYNONYMS: [(&str, &str); 6] = [
    ("save", "snapshot"),
    ("export", "snapshot"),
    ("dump", "snapshot"),
    ("migrate", "import"),
    ("health", "check"),
    ("rollback", "restore"),
];

/// Adds to the refusal of an unknown command where commands of that name are.
pub(super) fn suggest(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let word = SYNONYMS.iter().find(|(other, _)| other == typed).map_or(typed.as_str(), |(_, word)| word);

    let commands = TASKS.iter().flat_map(|(_, commands)| *commands);
    let namesakes = commands.filter(|command| command.rsplit(' ').next() == Some(word));
    let meant: Vec<String> = namesakes.map(|command| format!("tenurectl {command}")).collect();
    if !meant.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(meant));
    }
    error
}

/// Returns the examples of a command, whose `path` is such as `tenurectl tenant create`.
pub(super) fn examples(path: &str) -> &'static str {
    let mut sections = EXAMPLES.split("== ").filter_map(|section| section.split_once('\n'));
    sections.find(|(command, _)| *command == path).map_or("", |(_, text)| text.trim_end())
}

fn with_template(command: Command, path: &str) -> Command {
    let style = *command.get_styles().get_header();
    let heading = |text: &str| format!("{style}{text}:{style:#}\n");
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_string();

    if command.has_subcommands() {
        for (task, list) in lists_by_task(&command, path) {
            template += &format!("{}{list}\n", heading(task));
        }
        template += &format!("{}{{options}}", heading("Options"));
    } else {
        template += "{all-args}";
    }

    template += &format!("{{after-help}}\n\n{}", heading("Examples"));
    template.extend(examples(path).lines().map(|line| format!("  {line}").trim_end().to_string() + "\n"));
    if command.has_subcommands() {
        template += &format!("\n`{path} COMMAND -h` has examples, and --help adds the rare flags.\n");
    }

    command.help_template(template).mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        with_template(below, &path)
    })
}

/// Returns each task that has commands below `parent`, with the list of those commands.
///
/// clap has one heading for all subcommands. So each task becomes a command of its own, whose list
/// clap lays out and wraps.
fn lists_by_task(parent: &Command, path: &str) -> Vec<(&'static str, String)> {
    let prefix = path.split_once(' ').map(|(_, group)| format!("{group} ")).unwrap_or_default();
    let below =
        |commands: &[&'static str]| commands.iter().filter_map(|name| name.strip_prefix(&prefix)).collect::<Vec<_>>();
    let width = TASKS.iter().flat_map(|(_, commands)| below(commands)).map(str::len).max().unwrap_or(0);

    let mut lists = Vec::new();
    for (task, commands) in TASKS {
        let names = below(commands);
        if !names.is_empty() {
            lists.push((*task, render_list(parent, &names, width)));
        }
    }
    lists
}

fn render_list(parent: &Command, names: &[&str], width: usize) -> String {
    let entries = names.iter().filter_map(|name| list_entry(parent, name, width));
    let list = Command::new("list").subcommands(entries);
    let mut list = list.disable_help_subcommand(true).max_term_width(COLUMNS_MAX).help_template("{subcommands}");
    list.render_help().ansi().to_string()
}

fn list_entry(parent: &Command, name: &str, width: usize) -> Option<Command> {
    let command = name.split(' ').try_fold(parent, |command, word| command.find_subcommand(word))?;
    Some(Command::new(format!("{name:width$}")).about(command.get_about()?.clone()))
}

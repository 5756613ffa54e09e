//! The flags that select Kubernetes objects.

use clap::Args;
use tenure_kube_data::ObjectSelection;

/// Reads a text that must not be empty, because a shell's unset variable must not select all.
pub(super) fn word(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("want a name") } else { Ok(text.to_string()) }
}

/// Returns a text for each resource, object or key that some words name.
///
/// As for `kubectl`, the words that follow a resource are names of its objects: `cm,secret a` means
/// `cm/a` and `secret/a`. A word with a slash stands for itself.
pub(super) fn objects_of(words: &[String]) -> Vec<String> {
    let mut objects = Vec::new();
    for run in words.chunk_by(|word, next| !word.contains('/') && !next.contains('/')) {
        match run {
            [resources, names @ ..] if !names.is_empty() => {
                for resource in resources.split(',') {
                    objects.extend(names.iter().map(|name| format!("{resource}/{name}")));
                }
            }
            alone => objects.extend_from_slice(alone),
        }
    }
    objects
}

/// Which objects a command is about.
#[derive(Args)]
#[group(id = "selection")]
pub(crate) struct ObjectArgs {
    /// Objects as kubectl takes them: `deploy/web`, `configmap one two` or `pods,secrets`. A word
    /// that begins with / is a key.
    #[arg(value_name = "OBJECT", value_parser = word)]
    objects: Vec<String>,
    /// Only this namespace and what is in it; may be repeated.
    #[arg(short, long, value_name = "NAME", value_delimiter = ',', value_parser = word)]
    namespace: Vec<String>,
    /// Objects of this resource, such as secrets or widgets.example.com; may be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = word, hide_short_help = true)]
    resource: Vec<String>,
    /// Keys that begin with this, for data that is not Kubernetes'; may be repeated.
    #[arg(long, value_name = "KEY", value_parser = word, hide_short_help = true)]
    prefix: Vec<String>,
}

impl ObjectArgs {
    pub(crate) fn read(&self) -> ObjectSelection {
        let mut selection = ObjectSelection::default();
        selection.namespaces = self.namespace.iter().map(|name| name.trim().to_string()).collect();
        selection.prefixes = self.prefix.clone();
        for text in objects_of(&self.objects).iter().chain(&self.resource) {
            selection.add(text);
        }
        selection
    }

    /// Puts a word before the others, which the parser took for another argument.
    pub(crate) fn prepend(&mut self, word: String) {
        self.objects.insert(0, word);
    }

    /// Returns the same flags, as the words of a command line.
    pub(crate) fn words(&self) -> Vec<String> {
        let mut words = self.objects.clone();
        words.extend(self.namespace.iter().map(|name| format!("--namespace={name}")));
        words.extend(self.resource.iter().map(|name| format!("--resource={name}")));
        words.extend(self.prefix.iter().map(|key| format!("--prefix={key}")));
        words
    }
}

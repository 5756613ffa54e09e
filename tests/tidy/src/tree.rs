//! The text files of the tree, and the comments in them.

use std::fs;
use std::path::Path;

use crate::lexer::{Comment, lex};

/// Folders without sources of this release: those of git and of builds, and the files of earlier
/// releases, which never change.
const LEFT_OUT: [&str; 5] = [".git", "target", "corpus", "artifacts", "fixtures/released"];

pub(crate) struct Text {
    /// Path below the root of the tree.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Text {
    pub(crate) fn has_extension(&self, extensions: &[&str]) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        name.rsplit_once('.').is_some_and(|(_, end)| extensions.contains(&end))
    }

    /// The folder that the file is in, with a `/` at its end; empty at the root.
    pub(crate) fn folder(&self) -> &str {
        self.path.rfind('/').map_or("", |end| &self.path[..=end])
    }

    /// Comments of a source file. Outside Rust only lines that begin with `//` or `#` count.
    pub(crate) fn comments(&self) -> Vec<Comment> {
        if self.has_extension(&["rs"]) {
            return lex(&self.text).comments;
        }
        let mark = match () {
            () if self.has_extension(&["go", "proto", "c"]) => "//",
            () if self.has_extension(&["sh", "toml", "yaml", "yml", "service", "env"]) => "#",
            () if self.path.ends_with("Makefile") || self.path.ends_with("Dockerfile") => "#",
            () => return Vec::new(),
        };
        let lines = self.text.lines().zip(1..).filter(|(line, _)| line.trim_start().starts_with(mark));
        lines.map(|(text, line)| Comment { text: text.trim().to_string(), line, end: text.chars().count() }).collect()
    }
}

/// Reads every text file below `root`, in the order of their paths.
pub(crate) fn read(root: &Path) -> Vec<Text> {
    let mut texts = Vec::new();
    walk(root, "", &mut texts);
    texts.sort_by(|a, b| a.path.cmp(&b.path));
    texts
}

fn walk(root: &Path, below: &str, texts: &mut Vec<Text>) {
    for entry in fs::read_dir(root.join(below)).into_iter().flatten().filter_map(Result::ok) {
        let path = format!("{below}{}", entry.file_name().to_string_lossy());
        let left_out = LEFT_OUT.iter().any(|left_out| Path::new(&path).ends_with(left_out));
        match entry.file_type() {
            Ok(kind) if kind.is_dir() && !left_out => walk(root, &format!("{path}/"), texts),
            Ok(kind) if kind.is_file() => {
                texts.extend(fs::read_to_string(entry.path()).ok().map(|text| Text { path, text }));
            }
            _ => {}
        }
    }
}

//! The text files of the tree, and the comments in them.

use std::fs;
use std::path::Path;

use proc_macro2::{TokenStream, TokenTree};

/// Folders without sources of this release: those of git and of builds, and the files of earlier
/// releases, which never change.
const LEFT_OUT: [&str; 5] = [".git", "target", "corpus", "artifacts", "fixtures/released"];

/// One line of a comment, without its indentation.
pub(crate) struct Comment {
    pub(crate) text: String,
    pub(crate) line: usize,
    /// Column of the comment's last character, counted from 1.
    pub(crate) end: usize,
}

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
        let (text, mark) = match () {
            () if self.has_extension(&["rs"]) => {
                let mut bytes = self.text.clone().into_bytes();
                blank(self.text.parse().unwrap_or_else(|error| panic!("{}: {error}", self.path)), &mut bytes);
                (&String::from_utf8(bytes).unwrap(), "")
            }
            () if self.has_extension(&["go", "proto", "c"]) => (&self.text, "//"),
            () if self.has_extension(&["sh", "mk", "toml", "yaml", "yml", "service", "env"]) => (&self.text, "#"),
            () if self.path.ends_with("Makefile") || self.path.ends_with("Dockerfile") => (&self.text, "#"),
            () => return Vec::new(),
        };
        let lines = text.lines().zip(self.text.lines()).zip(1..);
        let comments = lines.filter(|((text, _), _)| !text.trim().is_empty() && text.trim().starts_with(mark));
        let comment = |((text, whole), line): ((&str, &str), usize)| Comment {
            text: text.trim().to_string(),
            line,
            end: whole[..text.trim_end().len()].chars().count(),
        };
        comments.map(comment).collect()
    }
}

/// Overwrites the tokens in their source with spaces, so that only comments are left.
fn blank(tokens: TokenStream, source: &mut [u8]) {
    for token in tokens {
        let mut spans = vec![token.span()];
        // A doc comment becomes the tokens of an attribute, each with the span of the comment.
        if matches!(source[token.span().byte_range()], [b'/', b'/' | b'*', ..]) {
            continue;
        } else if let TokenTree::Group(group) = token {
            spans = vec![group.span_open(), group.span_close()];
            blank(group.stream(), source);
        }
        for span in spans {
            source[span.byte_range()].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
        }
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

#[test]
fn strings_are_no_comments() {
    let source = "/// Doc.\nf(\"é // no\", '\"'); // Yes.\n/* One,\n two. */ g(r#\"\n// no\"#);";
    let comments = Text { path: "a.rs".to_string(), text: source.to_string() }.comments();
    let found: Vec<_> = comments.iter().map(|comment| (comment.line, &*comment.text, comment.end)).collect();
    assert_eq!(found, [(1, "/// Doc.", 8), (2, "// Yes.", 26), (3, "/* One,", 7), (4, "two. */", 8)]);
}

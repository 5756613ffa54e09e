//! What comments and documents refer to: files and headings.

use std::collections::BTreeSet;

use crate::tree::Text;

/// Names with these endings are files of ours, where a comment or a document has them.
const ENDINGS: [&str; 6] = ["rs", "go", "md", "proto", "sh", "yaml"];

/// A line of prose: of a comment, or of a document.
struct Line<'a> {
    path: &'a str,
    number: usize,
    text: String,
}

/// Everything that is referred to and does not exist.
pub(crate) fn broken(texts: &[Text]) -> Vec<String> {
    let mut broken = Vec::new();
    for text in texts {
        let lines = prose(text);
        for (at, line) in lines.iter().enumerate() {
            // A reference may go on in the next line.
            let next = lines.get(at + 1).map_or("", |next| next.text.trim_start_matches(['/', '!', '#', ' ']));
            let missing = files(&line.text, next, text, texts);
            broken.extend(missing.into_iter().map(|missing| format!("{}:{}: {missing}", line.path, line.number)));
        }
        if text.has_extension(&["md"]) {
            let missing =
                links(text).into_iter().filter_map(|(line, link)| Some((line, dangling(text, &link, texts)?)));
            broken.extend(missing.map(|(line, missing)| format!("{}:{line}: {missing}", text.path)));
        }
    }
    broken
}

/// Documents that no other document links to. README.md needs no link, because readers begin there.
/// Test data is no document.
pub(crate) fn unlinked(texts: &[Text]) -> Vec<String> {
    let documents = || texts.iter().filter(|text| text.has_extension(&["md"]));
    let linked: BTreeSet<String> = documents()
        .flat_map(|text| links(text).into_iter().map(move |(_, link)| (text, link)))
        .filter_map(|(text, link)| {
            let target = join(text.folder(), link.split('#').next()?);
            (target != text.path).then_some(target)
        })
        .collect();
    documents()
        .filter(|text| text.path != "README.md" && !text.folder().ends_with("testdata/"))
        .filter(|text| !linked.contains(&text.path))
        .map(|text| text.path.clone())
        .collect()
}

fn prose(text: &Text) -> Vec<Line<'_>> {
    let line = |number, text: &str, path| Line { path, number, text: text.to_string() };
    if text.has_extension(&["md"]) {
        return text.text.lines().zip(1..).map(|(words, number)| line(number, words, &text.path)).collect();
    }
    text.comments().iter().map(|comment| line(comment.line, &comment.text, &text.path)).collect()
}

/// Files that a line names and that do not exist. A quoted text after a comma or in parentheses
/// behind a document's name is one of its headings.
fn files(line: &str, next: &str, from: &Text, texts: &[Text]) -> Vec<String> {
    let mut missing = Vec::new();
    let in_path = |c: char| c.is_alphanumeric() || "_-./*".contains(c);
    let mut rest = line;
    while let Some(start) = rest.find(in_path) {
        let end = rest[start..].find(|c| !in_path(c)).map_or(rest.len(), |length| start + length);
        let name = rest[start..end].trim_end_matches('.');
        let url = rest[..start].ends_with(':') && name.starts_with("//");
        rest = &rest[end..];
        // A document may name a configuration file of the reader's own. Ours have a folder.
        let is_ours = |end| ENDINGS.contains(&end) && (end != "yaml" || name.contains('/'));
        let known = name.rsplit_once('.').is_some_and(|(stem, end)| !stem.is_empty() && is_ours(end));
        if !known || url || name.contains('*') || name.starts_with("/") {
            continue;
        }
        let Some(file) = find(name, from, texts) else {
            missing.push(format!("there is no file {name}"));
            continue;
        };
        let text = format!("{rest} {next}");
        let heading =
            text.strip_prefix(", \"").or_else(|| text.strip_prefix(" (\"")).and_then(|text| text.split('"').next());
        if let Some(heading) = heading.filter(|_| file.has_extension(&["md"]))
            && !headings(file).iter().any(|(title, _)| title == heading)
        {
            missing.push(format!("{} has no heading \"{heading}\"", file.path));
        }
    }
    missing
}

/// The file that a name means. The name is a path from the root or from the file that names it, or
/// the last part of a path.
fn find<'a>(name: &str, from: &Text, texts: &'a [Text]) -> Option<&'a Text> {
    let beside = join(from.folder(), name);
    let exact = texts.iter().find(|text| text.path == name || text.path == beside);
    let below = format!("/{}", name.trim_start_matches("./"));
    exact.or_else(|| texts.iter().find(|text| text.path.ends_with(&below)))
}

/// Targets of a document's links, with their lines; links to other sites are left out.
fn links(text: &Text) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    for (line, number) in text.text.lines().zip(1..) {
        let targets = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        links.extend(targets.filter(|target| !target.contains("://")).map(|target| (number, target.to_string())));
    }
    links
}

/// What is missing at the target of a link.
fn dangling(from: &Text, link: &str, texts: &[Text]) -> Option<String> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let path = if path.is_empty() { from.path.clone() } else { join(from.folder(), path) };
    let folder = format!("{}/", path.trim_end_matches('/'));
    let Some(file) = texts.iter().find(|text| text.path == path) else {
        let exists = texts.iter().any(|text| text.path.starts_with(&folder));
        return (!exists).then(|| format!("the link {link} leads nowhere"));
    };
    let found = anchor.is_empty() || headings(file).iter().any(|(_, known)| known == anchor);
    (!found).then(|| format!("{} has no heading #{anchor}", file.path))
}

/// Titles of a document, each with its anchor as GitHub forms it. Anchors by hand have no title.
fn headings(text: &Text) -> Vec<(String, String)> {
    let mut code = false;
    let mut headings = Vec::new();
    for line in text.text.lines() {
        code ^= line.starts_with("```");
        let anchors = line.split("<a id=\"").skip(1).filter_map(|rest| rest.split('"').next());
        headings.extend(anchors.map(|anchor| (String::new(), anchor.to_string())));
        let title = line.trim_start_matches('#');
        if !code && line.starts_with('#') && title.starts_with(' ') {
            let title = title.trim().replace('`', "");
            let kept =
                title.to_lowercase().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>();
            headings.push((title, kept.replace(' ', "-")));
        }
    }
    headings
}

/// Joins a folder and a relative path.
fn join(folder: &str, path: &str) -> String {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[test]
fn a_reference_to_nothing_is_found() {
    let text = |path: &str, text: &str| Text { path: path.to_string(), text: text.to_string() };
    let source = "\
// See guide.md, \"Two words\", and docs/guide.md, \"Three\n\
// words\".\n\
// gone.rs does it.\n\
fn f() { \"also_gone.rs\"; }\n";
    let guide = "<a id=\"old\"></a>[f](#old)\n# Guide\n## Two words\n[a](#two-words) [b](#three) [c](other.md) [d](https://x.org/y) [e](../a)\n```\n# Three words\n```\n";
    let texts = [text("a/b.rs", source), text("docs/guide.md", guide)];
    assert_eq!(
        broken(&texts),
        [
            "a/b.rs:1: docs/guide.md has no heading \"Three words\"",
            "a/b.rs:3: there is no file gone.rs",
            "docs/guide.md:4: there is no file other.md",
            "docs/guide.md:4: docs/guide.md has no heading #three",
            "docs/guide.md:4: the link other.md leads nowhere",
        ]
    );
    assert_eq!(unlinked(&texts), ["docs/guide.md"]);
}

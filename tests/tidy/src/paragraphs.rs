//! The length of the paragraphs in the manual's task pages.

use crate::tree::Text;

const WORDS_MAX: usize = 80;

/// The paths of the task pages, and of the page that leads to them, begin with this.
const TASK_PAGES: &str = "docs/operations";

/// The paragraphs of task pages that have too many words.
pub(crate) fn too_long(texts: &[Text]) -> Vec<String> {
    let mut violations = Vec::new();
    for page in texts.iter().filter(|text| text.path.starts_with(TASK_PAGES) && text.has_extension(&["md"])) {
        let long = paragraphs(&page.text).into_iter().filter(|(_, words)| *words > WORDS_MAX);
        violations.extend(long.map(|(line, words)| format!("{}:{line} has {words} words", page.path)));
    }
    violations
}

/// Returns the first line and the number of words of each paragraph. An item of a list is a
/// paragraph of its own. Code, tables and headings are no paragraphs.
fn paragraphs(markdown: &str) -> Vec<(usize, usize)> {
    let mut found: Vec<(usize, usize)> = Vec::new();
    let mut in_code = false;
    let mut in_paragraph = false;
    for (line, number) in markdown.lines().map(str::trim).zip(1..) {
        let is_fence = line.starts_with("```");
        in_code ^= is_fence;
        if in_code || is_fence || line.is_empty() || line.starts_with(['|', '#']) {
            in_paragraph = false;
            continue;
        }
        let item = list_item(line);
        let words = item.unwrap_or(line).split_whitespace().count();
        match found.last_mut() {
            Some((_, total)) if in_paragraph && item.is_none() => *total += words,
            _ => found.push((number, words)),
        }
        in_paragraph = true;
    }
    found
}

/// Returns the text behind the marker, if the line begins an item of a list.
fn list_item(line: &str) -> Option<&str> {
    let (marker, text) = line.split_once(' ')?;
    let is_number = marker.strip_suffix('.').is_some_and(|digits| digits.parse::<u32>().is_ok());
    (is_number || matches!(marker, "-" | "*")).then_some(text)
}

#[test]
fn only_long_prose_of_task_pages_is_found() {
    let half = "word ".repeat(WORDS_MAX / 2);
    let long = format!("{half}{half}more");
    let markdown = format!(
        "# {long}\n| {long} |\n  ```sh\n{long}\n  ```\n- {half}{half}\n1. {half}\n   {half}more\n\n{half}\n\n{long}\n"
    );
    let page = |path: &str| Text { path: path.to_string(), text: markdown.clone() };
    assert_eq!(
        too_long(&[page("docs/operations/a.md"), page("docs/reference/b.md")]),
        ["docs/operations/a.md:7 has 81 words", "docs/operations/a.md:12 has 81 words"]
    );
}

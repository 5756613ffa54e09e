//! The budget of words of each task page. Words are counted as `wc -w` does, so tables and code
//! count too.

use crate::tree::Text;

/// The paths of the task pages, and of the page that leads to them, begin with this.
const TASK_PAGES: &str = "docs/operations";
const ONE_TASK_PAGE_WORDS_MAX: usize = 1_300;

/// The pages that have too many words.
pub(crate) fn exceeded(texts: &[Text]) -> Vec<String> {
    let mut violations = Vec::new();
    for page in texts.iter().filter(|text| is_page_of(text, TASK_PAGES)) {
        violations.extend(excess(&page.path, words(page), ONE_TASK_PAGE_WORDS_MAX));
    }
    violations
}

fn is_page_of(text: &Text, prefix: &str) -> bool {
    text.path.starts_with(prefix) && text.has_extension(&["md"])
}

fn words(page: &Text) -> usize {
    page.text.split_whitespace().count()
}

fn excess(name: &str, count: usize, budget: usize) -> Option<String> {
    (count > budget).then(|| format!("{name} has {count} words, and may have {budget}"))
}

#[test]
fn one_word_above_a_budget_is_found() {
    let page = |path: &str, count: usize| Text { path: path.to_string(), text: "word \n".repeat(count) };
    // Only task pages have a budget.
    let mut texts = vec![
        page("docs/operations.md", 1_300),
        page("docs/operations/short.md", 700),
        page("docs/reference/long.md", 70_000),
        page("docs/operations/picture.svg", 2_000),
    ];
    assert_eq!(exceeded(&texts), Vec::<String>::new());

    texts[0].text.push('|');
    assert_eq!(exceeded(&texts), ["docs/operations.md has 1301 words, and may have 1300"]);
}

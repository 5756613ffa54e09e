//! Finds lines in the documents' blocks of commands that fail when they are pasted into a new bash
//! or zsh. Left out: a variable that an earlier block has set.

use crate::tree::Text;

/// The languages of the blocks that hold commands. Output is marked `text`.
const SHELLS: [&str; 4] = ["", "sh", "bash", "console"];

/// Words behind which a command begins.
const BEFORE_COMMAND: [&str; 9] = ["if", "then", "else", "while", "until", "do", "&&", "||", "|"];

/// The lines that cannot be pasted, each with the reason.
pub(crate) fn unfit_for_pasting(texts: &[Text]) -> Vec<String> {
    let mut violations = Vec::new();
    for page in texts.iter().filter(|text| text.has_extension(&["md"])) {
        let mut language = None;
        let mut is_continued = false;
        for (line, number) in page.text.lines().map(str::trim).zip(1..) {
            if let Some(info) = line.strip_prefix("```") {
                language = if language.is_none() { info.split(' ').next() } else { None };
            } else if language.is_some_and(|language| SHELLS.contains(&language))
                && let Some(fault) = fault_of(line, is_continued)
            {
                violations.push(format!("{}:{number}: {fault}", page.path));
            }
            is_continued = line.ends_with('\\');
        }
    }
    violations
}

fn fault_of(line: &str, is_continued: bool) -> Option<&'static str> {
    let mut begins_command = !is_continued;
    for word in line.split_whitespace() {
        if word == "#" {
            return Some("an interactive zsh has no comments, so say this above the block");
        }
        if begins_command && word == "$" {
            return Some("leave the prompt out, and put the output into a block of text");
        }
        if begins_command && word.starts_with('$') {
            return Some("zsh does not split a variable into words, so write the command out");
        }
        begins_command = BEFORE_COMMAND.contains(&word) || word.ends_with(';');
    }
    None
}

#[test]
fn comments_prompts_and_commands_in_variables_are_found() {
    let page = "# Title\n\
                ```sh name\n\
                make demo  # a tour\n\
                until $drill cell status; do sleep 1; done\n\
                cp \"$copy\" \\\n\
                $HOME/page#part\n\
                ```\n\
                ```text\n\
                # output\n\
                ```\n\
                ```\n\
                $ tenurectl check\n\
                $import --cut-over\n\
                ```\n";
    let found = unfit_for_pasting(&[Text { path: "a.md".to_string(), text: page.to_string() }]);
    let lines: Vec<_> = found.iter().filter_map(|violation| violation.split(':').nth(1)).collect();
    assert_eq!(lines, ["3", "4", "12", "13"]);
}

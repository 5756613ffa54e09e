//! The control plane works out each fact from a cell's answer in one place.

use proc_macro2::{TokenStream, TokenTree};

use crate::tree::Text;

const CHECKED: [&str; 2] = ["provisioner/src/", "operator/src/"];

struct Fact {
    /// Code that works the fact out.
    readings: &'static [&'static str],
    /// What other files ask.
    ask: &'static str,
    /// The files that may have such code, below `provisioner/src/`.
    homes: &'static [&'static str],
}

const FACTS: [Fact; 6] = [
    // `output.rs` only prints these fields, and lies below `fleet`. A row of `top` is another
    // message, with a field of the same name.
    Fact {
        readings: &["is_elsewhere"],
        ask: "Residence",
        homes: &["fleet/residence.rs", "output.rs", "bin/tenurectl/commands/top.rs"],
    },
    Fact { readings: &["is_awaited"], ask: "Residence", homes: &["fleet/residence.rs"] },
    // The released `drain::Left` has a field of the same name.
    Fact {
        readings: &["served_by"],
        ask: "Residence",
        homes: &["fleet/residence.rs", "output.rs", "transfer/drain.rs", "bin/tenurectl/commands/moves.rs"],
    },
    Fact { readings: &["timeline.is_empty"], ask: "CellFeatures", homes: &["fleet/features.rs"] },
    Fact {
        readings: &["problem.starts_with", "problem.contains", "problem ==", "AWAITS_BACKUP"],
        ask: "problem_of",
        homes: &["fleet/problem.rs"],
    },
    Fact {
        readings: &[
            "message().contains",
            "message().starts_with",
            "message().ends_with",
            "message() ==",
            "message() !=",
            "to_string().contains",
            "to_string().starts_with",
            "to_string().replace",
            "== Code::Unimplemented",
            "== tonic::Code::Unimplemented",
        ],
        ask: "AdminRefusal",
        homes: &["fleet/refusal.rs"],
    },
];

/// Returns the places that work a fact out for themselves.
pub(crate) fn repeated(texts: &[Text]) -> Vec<String> {
    let mut violations = Vec::new();
    for Text { path, text } in texts.iter().filter(|text| is_checked(text)) {
        let code = words(text.split("#[cfg(test)]\nmod tests {").next().unwrap());
        let is_home = |fact: &Fact| fact.homes.iter().any(|home| *path == format!("provisioner/src/{home}"));
        for fact in FACTS.iter().filter(|fact| !is_home(fact)) {
            for reading in fact.readings {
                let wanted = words(reading);
                let is_wanted = |found: &&[Word]| found.iter().zip(&wanted).all(|(one, other)| one.text == other.text);
                for found in code.windows(wanted.len()).filter(is_wanted) {
                    violations.push(format!("{path}:{} has `{reading}`: ask {}", found[0].line, fact.ask));
                }
            }
        }
    }
    violations
}

fn is_checked(text: &Text) -> bool {
    CHECKED.iter().any(|folder| text.path.starts_with(folder))
        && text.has_extension(&["rs"])
        && !text.path.ends_with("/tests.rs")
}

/// A token of the source, or an opening bracket.
struct Word {
    text: String,
    line: usize,
}

fn words(source: &str) -> Vec<Word> {
    flattened(source.parse().unwrap())
}

fn flattened(tokens: TokenStream) -> Vec<Word> {
    let mut words = Vec::new();
    for token in tokens {
        let line = token.span().start().line;
        if let TokenTree::Group(group) = token {
            words.push(Word { text: format!("{:?}", group.delimiter()), line });
            words.extend(flattened(group.stream()));
        } else {
            words.push(Word { text: token.to_string(), line });
        }
    }
    words
}

#[test]
fn code_counts_and_comments_strings_and_tests_do_not() {
    let source = "// t.served_by\nf(\"served_by\", t.is_elsewhere);\nm!(s.message()\n  .contains(x));\n\
                  #[cfg(test)]\nmod tests { t.is_awaited }";
    let text = |path: &str| Text { path: path.to_string(), text: source.to_string() };
    assert_eq!(
        repeated(&[text("operator/src/a.rs"), text("provisioner/src/fleet/residence.rs"), text("cell/src/a.rs")]),
        [
            "operator/src/a.rs:2 has `is_elsewhere`: ask Residence",
            "operator/src/a.rs:3 has `message().contains`: ask AdminRefusal",
            "provisioner/src/fleet/residence.rs:3 has `message().contains`: ask AdminRefusal",
        ]
    );
}

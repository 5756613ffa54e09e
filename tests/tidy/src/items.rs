//! Finds the parts of an item in its tokens: attributes, keyword, end, and the paths of a `use`.

use crate::lexer::Token;
#[cfg(test)]
use crate::lexer::lex;

/// Skips attributes. Returns whether one of them keeps what follows for tests.
pub(crate) fn attributes(tokens: &[Token], at: &mut usize) -> bool {
    let mut tested = false;
    while tokens.get(*at).is_some_and(|token| token.text == "#") {
        let open = if tokens.get(*at + 1).is_some_and(|token| token.text == "!") { *at + 2 } else { *at + 1 };
        let end = group_end(tokens, open);
        let words: Vec<&str> = tokens[open..end].iter().map(|token| token.text.as_str()).collect();
        let condition = words.get(1) == Some(&"cfg") && words.contains(&"test") && !words.contains(&"not");
        tested |= open == *at + 1 && (condition || words.get(words.len().wrapping_sub(2)) == Some(&"test"));
        *at = end;
    }
    tested
}

/// Position behind the group that opens at `at`.
fn group_end(tokens: &[Token], at: usize) -> usize {
    let mut depth = 0;
    for (position, token) in tokens.iter().enumerate().skip(at) {
        match token.text.as_str() {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return position + 1;
        }
    }
    tokens.len()
}

/// Position of the item's keyword, behind `pub(…)` and words such as `async`.
pub(crate) fn keyword(item: &[Token]) -> usize {
    let mut at = 0;
    while let Some(token) = item.get(at) {
        match token.text.as_str() {
            "pub" if item.get(at + 1).is_some_and(|next| next.text == "(") => at = group_end(item, at + 1),
            "const" if item.get(at + 1).is_some_and(|next| matches!(&*next.text, "fn" | "unsafe" | "async")) => at += 1,
            "pub" | "async" | "unsafe" | "default" | "extern" => at += 1,
            text if text.starts_with('"') => at += 1,
            _ => break,
        }
    }
    at
}

/// Position behind the item that begins at `at`.
pub(crate) fn item_end(tokens: &[Token], at: usize) -> usize {
    let item = &tokens[at..];
    let keyword = item.get(keyword(item)).map_or("", |token| token.text.as_str());
    let to_semicolon = matches!(keyword, "use" | "const" | "static" | "type" | "let");
    let mut position = at;
    while let Some(token) = tokens.get(position) {
        match token.text.as_str() {
            ";" => return position + 1,
            "{" if !to_semicolon => return group_end(tokens, position),
            "(" | "[" | "{" => position = group_end(tokens, position),
            _ => position += 1,
        }
    }
    tokens.len()
}

/// Position behind a part of an item: a method, a field, a statement, or an arm of a `match`.
pub(crate) fn part_end(tokens: &[Token], at: usize) -> usize {
    let part = &tokens[at..];
    let keyword = part.get(keyword(part)).map_or("", |token| token.text.as_str());
    if matches!(keyword, "fn" | "use" | "const" | "static" | "type" | "let" | "mod" | "struct" | "enum" | "impl") {
        return item_end(tokens, at);
    }
    let mut position = at;
    while let Some(token) = tokens.get(position) {
        match token.text.as_str() {
            ";" | "," => return position + 1,
            ")" | "]" | "}" => return position,
            "{" => return group_end(tokens, position),
            "(" | "[" => position = group_end(tokens, position),
            _ => position += 1,
        }
    }
    tokens.len()
}

/// Path, name in the importing module (`None` for a glob), and line.
pub(crate) type Imported = (Vec<String>, Option<String>, usize);

/// Reads one tree of a `use` item: `a::b`, `a::{b, c as d}`, `a::*`, `a::{self}`.
pub(crate) fn use_tree(tokens: &[Token], at: &mut usize, prefix: &mut Vec<String>, found: &mut Vec<Imported>) {
    let depth = prefix.len();
    let mut line = tokens.get(*at).map_or(0, |token| token.line);
    let mut name = None;
    let mut group = false;
    while let Some(token) = tokens.get(*at) {
        match token.text.as_str() {
            "::" => *at += 1,
            "{" => {
                group = true;
                *at += 1;
                while tokens.get(*at).is_some_and(|token| token.text != "}") {
                    use_tree(tokens, at, prefix, found);
                    if tokens.get(*at).is_some_and(|token| token.text == ",") {
                        *at += 1;
                    }
                }
                *at += 1;
            }
            "*" => {
                group = true;
                found.push((prefix.clone(), None, line));
                *at += 1;
            }
            "as" => {
                name = tokens.get(*at + 1).map(|token| token.text.clone());
                *at += 2;
            }
            "self" if prefix.len() == depth && depth > 0 => *at += 1,
            word if token.is_word() => {
                line = token.line;
                prefix.push(word.to_string());
                *at += 1;
            }
            _ => break,
        }
    }
    if !group && !prefix.is_empty() {
        let name = name.or_else(|| prefix.last().cloned());
        found.push((prefix.clone(), name, line));
    }
    prefix.truncate(depth);
}

#[cfg(test)]
fn imports(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    use_tree(&lex(source).tokens, &mut 0, &mut Vec::new(), &mut found);
    let show = |(path, name, line): &Imported| format!("{line} {} {}", path.join("::"), name.as_deref().unwrap_or("*"));
    found.iter().map(show).collect()
}

#[test]
fn a_use_tree_gives_every_path_with_its_name_and_line() {
    assert_eq!(imports("a::b;"), ["1 a::b b"]);
    assert_eq!(
        imports("crate::{\n  a::{self, B, c as d},\n  e::*, f as _,\n};"),
        ["2 crate::a a", "2 crate::a::B B", "2 crate::a::c d", "3 crate::e *", "3 crate::f _"]
    );
    assert_eq!(imports("super::super::x::{Y};"), ["1 super::super::x::Y Y"]);
    assert_eq!(imports("self::pages::Z;"), ["1 self::pages::Z Z"]);
    assert_eq!(imports("::tokio::{sync, time::{Instant}};"), ["1 tokio::sync sync", "1 tokio::time::Instant Instant"]);
}

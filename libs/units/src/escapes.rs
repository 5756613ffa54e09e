//! The characters that output and logs must not pass on as they are.

/// Internal. Returns whether a terminal acts on a character, or YAML forbids it or takes it for a
/// line's end.
#[doc(hidden)]
pub fn needs_escape(c: char) -> bool {
    let changes_direction =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_noncharacter = matches!(c, '\u{fdd0}'..='\u{fdef}') || u32::from(c) & 0xfffe == 0xfffe;
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}') || changes_direction || is_noncharacter
}

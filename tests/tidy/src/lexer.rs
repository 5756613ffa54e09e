//! Splits Rust source into tokens and comments, so that the rules never mistake a string or a
//! comment for code.

/// A word, a number, a literal, `::`, or one character of punctuation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Token {
    pub(crate) text: String,
    pub(crate) line: usize,
}

/// One line of a comment, without its indentation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Comment {
    pub(crate) text: String,
    pub(crate) line: usize,
    /// Column of the comment's last character, counted from 1.
    pub(crate) end: usize,
}

#[derive(Default)]
pub(crate) struct Lexed {
    pub(crate) tokens: Vec<Token>,
    pub(crate) comments: Vec<Comment>,
}

impl Token {
    pub(crate) fn is_word(&self) -> bool {
        self.text.starts_with(|c: char| c.is_alphabetic() || c == '_')
    }
}

pub(crate) fn lex(source: &str) -> Lexed {
    let mut lexer = Lexer { source: source.chars().collect(), at: 0, line: 1, line_start: 0, lexed: Lexed::default() };
    while lexer.at < lexer.source.len() {
        lexer.step();
    }
    lexer.lexed
}

struct Lexer {
    source: Vec<char>,
    at: usize,
    line: usize,
    /// Position of the current line's first character.
    line_start: usize,
    lexed: Lexed,
}

impl Lexer {
    fn peek(&self, ahead: usize) -> char {
        self.source.get(self.at + ahead).copied().unwrap_or('\0')
    }

    fn advance(&mut self) {
        if self.peek(0) == '\n' {
            self.line += 1;
            self.line_start = self.at + 1;
        }
        self.at += 1;
    }

    fn step(&mut self) {
        let (next, after) = (self.peek(0), self.peek(1));
        match next {
            _ if next.is_whitespace() => self.advance(),
            '/' if after == '/' => self.line_comment(),
            '/' if after == '*' => self.block_comment(),
            '"' => self.string(),
            '\'' => self.char_or_lifetime(),
            _ if next.is_alphabetic() || next == '_' => self.word(),
            _ if next.is_ascii_digit() => self.number(),
            ':' if after == ':' => self.token(2),
            _ => self.token(1),
        }
    }

    /// Adds the token that consists of the next `length` characters of this line.
    fn token(&mut self, length: usize) {
        let text = self.source[self.at..self.at + length].iter().collect();
        self.lexed.tokens.push(Token { text, line: self.line });
        self.at += length;
    }

    /// Adds a literal that began at `from`. Its text is kept, because paths stand in literals.
    fn literal(&mut self, from: usize, line: usize) {
        let text = self.source[from..self.at.min(self.source.len())].iter().collect();
        self.lexed.tokens.push(Token { text, line });
    }

    fn comment(&mut self, from: usize) {
        let text: String = self.source[from..self.at].iter().collect();
        let text = text.trim_end();
        let end = from - self.line_start + text.chars().count();
        self.lexed.comments.push(Comment { text: text.to_string(), line: self.line, end });
    }

    fn line_comment(&mut self) {
        let from = self.at;
        while self.at < self.source.len() && self.peek(0) != '\n' {
            self.at += 1;
        }
        self.comment(from);
    }

    /// Block comments nest.
    fn block_comment(&mut self) {
        let (mut from, mut depth) = (self.at, 0);
        while self.at < self.source.len() {
            match (self.peek(0), self.peek(1)) {
                ('/', '*') => {
                    depth += 1;
                    self.at += 2;
                }
                ('*', '/') => {
                    depth -= 1;
                    self.at += 2;
                    if depth == 0 {
                        break;
                    }
                }
                ('\n', _) => {
                    self.comment(from);
                    self.advance();
                    from = self.at;
                }
                _ => self.at += 1,
            }
        }
        self.comment(from);
    }

    fn string(&mut self) {
        let (from, line) = (self.at, self.line);
        self.advance();
        while self.at < self.source.len() && self.peek(0) != '"' {
            if self.peek(0) == '\\' {
                self.advance();
            }
            self.advance();
        }
        self.advance();
        self.literal(from, line);
    }

    /// The literal ends at a quote followed by as many `#` as precede its first quote.
    fn raw_string(&mut self, hashes: usize) {
        let (from, line) = (self.at, self.line);
        self.at += hashes + 1;
        while self.at < self.source.len() && !(self.peek(0) == '"' && (1..=hashes).all(|ahead| self.peek(ahead) == '#'))
        {
            self.advance();
        }
        self.at += hashes + 1;
        self.literal(from, line);
    }

    fn char_or_lifetime(&mut self) {
        let (from, line) = (self.at, self.line);
        if self.peek(1) == '\\' {
            self.at += 3;
            while self.at < self.source.len() && self.peek(0) != '\'' {
                self.at += 1;
            }
            self.at += 1;
        } else if self.peek(2) == '\'' {
            self.at += 3;
        } else {
            self.at += 1;
            while self.peek(0).is_alphanumeric() || self.peek(0) == '_' {
                self.at += 1;
            }
        }
        self.literal(from, line);
    }

    /// A word, or a string with a prefix such as `b` or `r#`.
    fn word(&mut self) {
        let mut length = 0;
        while self.peek(length).is_alphanumeric() || self.peek(length) == '_' {
            length += 1;
        }
        let word: String = self.source[self.at..self.at + length].iter().collect();
        let hashes = (length..).take_while(|&ahead| self.peek(ahead) == '#').count();
        match (word.as_str(), self.peek(length)) {
            ("r" | "br" | "cr", '"' | '#') if self.peek(length + hashes) == '"' => {
                self.at += length;
                self.raw_string(hashes);
            }
            ("b" | "c", '"') => {
                self.at += length;
                self.string();
            }
            ("b", '\'') => {
                self.at += length;
                self.char_or_lifetime();
            }
            // A raw identifier: `r#type` is the word `type`.
            ("r", '#') => self.at += 2,
            _ => self.token(length),
        }
    }

    fn number(&mut self) {
        let mut length = 0;
        while self.peek(length).is_alphanumeric()
            || self.peek(length) == '_'
            || (self.peek(length) == '.' && self.peek(length + 1).is_ascii_digit())
        {
            length += 1;
        }
        self.token(length);
    }
}

#[test]
fn strings_and_comments_are_no_code() {
    let source = r####"
use a::b; // use c::d;
/* use e::f; /* nested */ use g::h;
   second line */
let text = "use i::j; \" // still a string";
let raw = r#"use k::l; " use m::n;"#;
let (c, life, escaped): (char, &'static str, char) = ('"', "", '\'');
r#type::x
"####;
    let lexed = lex(source);
    let words: Vec<&str> = lexed.tokens.iter().filter(|token| token.is_word()).map(|token| &*token.text).collect();
    let code = "use a b let text let raw let c life escaped char str char type x";
    assert_eq!(words.join(" "), code);
    let comments: Vec<(usize, &str)> = lexed.comments.iter().map(|c| (c.line, &*c.text)).collect();
    assert_eq!(comments, [(2, "// use c::d;"), (3, "/* use e::f; /* nested */ use g::h;"), (4, "   second line */")]);
    assert_eq!(lexed.comments[0].end, 22);
}

//! Separates Rust code from its comments and strings.

/// The lines without comments and string literals.
pub(super) fn code_lines(text: &str) -> Vec<String> {
    let mut scanner = Scanner::Code;
    text.lines().map(|line| scanner.code_of(line)).collect()
}

/// The state of scanning Rust code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scanner {
    Code,
    /// In a block comment, with its nesting depth.
    Comment(u32),
    Text,
    /// In a raw string, with the number of its `#`.
    RawText(usize),
}

impl Scanner {
    fn code_of(&mut self, line: &str) -> String {
        let mut code = String::new();
        let mut rest = line;
        while let Some(c) = rest.chars().next() {
            let step = match *self {
                Scanner::Code => match self.begin(rest) {
                    Some(0) => break,
                    Some(step) => {
                        code.push(' ');
                        step
                    }
                    None => {
                        code.push(c);
                        c.len_utf8()
                    }
                },
                Scanner::Comment(depth) if rest.starts_with("*/") => {
                    *self = if depth == 1 { Scanner::Code } else { Scanner::Comment(depth - 1) };
                    2
                }
                Scanner::Comment(depth) if rest.starts_with("/*") => {
                    *self = Scanner::Comment(depth + 1);
                    2
                }
                Scanner::Text if c == '\\' => 1 + rest[1..].chars().next().map_or(0, char::len_utf8),
                Scanner::Text if c == '"' => {
                    *self = Scanner::Code;
                    1
                }
                Scanner::RawText(hashes) if c == '"' && rest[1..].starts_with(&"#".repeat(hashes)) => {
                    *self = Scanner::Code;
                    1 + hashes
                }
                Scanner::Comment(_) | Scanner::Text | Scanner::RawText(_) => c.len_utf8(),
            };
            rest = &rest[step..];
        }
        code
    }

    /// If a comment or a string begins here: the length of its opening in bytes, or 0 for a comment up to the line's
    /// end.
    fn begin(&mut self, rest: &str) -> Option<usize> {
        if rest.starts_with("//") {
            return Some(0);
        }
        if rest.starts_with("/*") {
            *self = Scanner::Comment(1);
            return Some(2);
        }
        if rest.starts_with('"') {
            *self = Scanner::Text;
            return Some(1);
        }
        // A quote in a character literal does not begin a string.
        if let Some(quote) = ["'\"'", "'\\\"'"].into_iter().find(|quote| rest.starts_with(quote)) {
            return Some(quote.len());
        }
        let hashes = rest.strip_prefix('r')?.bytes().take_while(|byte| *byte == b'#').count();
        if rest[1 + hashes..].starts_with('"') {
            *self = Scanner::RawText(hashes);
            return Some(2 + hashes);
        }
        None
    }
}

//! Glob patterns: `*`, `?`, `[a-c]`, `[^a]`, `{a,b}`, and `\` as the escape character.

use super::error::{FsError, Result};

/// A pattern for one path component.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    tokens: Vec<Token>,
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// `?`
    Any,
    /// `*`
    Star,
    /// A character class of inclusive ranges.
    Set {
        ranges: Vec<(char, char)>,
        negated: bool,
    },
}

impl Token {
    fn accepts(&self, c: char) -> bool {
        match self {
            Self::Literal(one) => *one == c,
            Self::Any => true,
            Self::Star => false,
            Self::Set { ranges, negated } => {
                let within = ranges.iter().any(|(from, to)| (*from..=*to).contains(&c));
                within != *negated
            }
        }
    }
}

impl Pattern {
    /// Parses a pattern whose braces are already expanded.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut tokens = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            let token = match c {
                '\\' => Token::Literal(chars.next().unwrap_or('\\')),
                '?' => Token::Any,
                '*' => Token::Star,
                '[' => set(&mut chars).ok_or_else(|| illegal(text, "unclosed ["))?,
                c => Token::Literal(c),
            };
            tokens.push(token);
        }
        Ok(Self { tokens })
    }

    /// Whether the whole name matches.
    pub(super) fn matches(&self, name: &str) -> bool {
        let name: Vec<char> = name.chars().collect();
        let (mut at, mut token) = (0, 0);
        // The backtracking point: on a mismatch, the last `*` consumes one more character.
        let mut retry = None;
        while at < name.len() {
            match self.tokens.get(token) {
                Some(Token::Star) => {
                    retry = Some((at, token));
                    token += 1;
                }
                Some(other) if other.accepts(name[at]) => {
                    at += 1;
                    token += 1;
                }
                _ => {
                    let Some((from, star)) = retry else {
                        return false;
                    };
                    (at, token) = (from + 1, star + 1);
                    retry = Some((from + 1, star));
                }
            }
        }
        self.tokens[token..].iter().all(|rest| *rest == Token::Star)
    }
}

fn illegal(text: &str, reason: &str) -> FsError {
    FsError::Other(format!("Illegal file pattern: {reason} in {text}"))
}

/// Parses a character class up to its `]`. Returns `None` if it is unclosed.
fn set(chars: &mut std::str::Chars<'_>) -> Option<Token> {
    let mut members = Vec::new();
    let mut negated = false;
    loop {
        match chars.next()? {
            '^' | '!' if members.is_empty() && !negated => negated = true,
            ']' if !members.is_empty() => break,
            '\\' => members.push((chars.next()?, true)),
            c => members.push((c, false)),
        }
    }
    let mut ranges = Vec::new();
    let mut at = 0;
    while at < members.len() {
        let (from, _) = members[at];
        match (members.get(at + 1), members.get(at + 2)) {
            (Some(('-', false)), Some((to, _))) => {
                ranges.push((from, *to));
                at += 3;
            }
            _ => {
                ranges.push((from, from));
                at += 1;
            }
        }
    }
    Some(Token::Set { ranges, negated })
}

/// Whether the text contains an unescaped glob character.
pub(super) fn is_pattern(text: &str) -> bool {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => drop(chars.next()),
            '*' | '?' | '[' | '{' => return true,
            _ => {}
        }
    }
    false
}

/// Removes escaping backslashes.
pub(super) fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => plain.push(chars.next().unwrap_or('\\')),
            c => plain.push(c),
        }
    }
    plain
}

/// Returns the pattern that matches only `text`.
pub(super) fn escape(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for c in text.chars() {
        if "\\*?[{}".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern
}

/// Expands `{a,b}` into all alternatives. Braces may be nested.
pub(super) fn expand_braces(text: &str) -> Result<Vec<String>> {
    let Some((start, end, commas)) = first_braces(text)? else {
        return Ok(vec![text.to_owned()]);
    };
    let mut all = Vec::new();
    let mut from = start + 1;
    for to in commas.into_iter().chain([end]) {
        let one = [&text[..start], &text[from..to], &text[end + 1..]].concat();
        all.append(&mut expand_braces(&one)?);
        from = to + 1;
    }
    Ok(all)
}

/// Returns the byte offsets of the first `{`, its matching `}`, and the top-level commas between them.
fn first_braces(text: &str) -> Result<Option<(usize, usize, Vec<usize>)>> {
    let (mut depth, mut start, mut commas) = (0_u32, 0, Vec::new());
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => drop(chars.next()),
            '{' => {
                if depth == 0 {
                    start = at;
                }
                depth += 1;
            }
            ',' if depth == 1 => commas.push(at),
            '}' if depth == 1 => return Ok(Some((start, at, commas))),
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    match depth {
        0 => Ok(None),
        _ => Err(illegal(text, "unclosed {")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_match(pattern: &str, name: &str) -> bool {
        Pattern::parse(pattern).unwrap().matches(name)
    }

    #[test]
    fn patterns_match_whole_names() {
        for (pattern, name) in [
            ("*", ""),
            ("*", ".hidden"),
            ("a*c", "abbc"),
            ("a*b*c", "aXbYbZc"),
            ("?b", "äb"),
            ("[äö]", "ö"),
            ("[a\\]]", "]"),
            ("[a-c]x", "bx"),
            ("[^a-c]x", "dx"),
            ("[!a]", "b"),
            ("[]a]", "]"),
            ("[a-]", "-"),
            ("\\*", "*"),
            ("part-*", "part-0001"),
        ] {
            assert!(is_match(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("a*c", "abcd"),
            ("?", ""),
            ("[a-c]", "d"),
            ("[^a]", "a"),
            ("\\*", "x"),
            ("a", "ab"),
        ] {
            assert!(!is_match(pattern, name), "{pattern} {name}");
        }
        assert!(Pattern::parse("[a").is_err());
    }

    #[test]
    fn braces_expand_to_all_alternatives() {
        assert_eq!(expand_braces("/a").unwrap(), ["/a"]);
        assert_eq!(expand_braces("/{a,b/c}/d").unwrap(), ["/a/d", "/b/c/d"]);
        assert_eq!(expand_braces("{a,{b,c}}x").unwrap(), ["ax", "bx", "cx"]);
        assert_eq!(expand_braces("{a,}").unwrap(), ["a", ""]);
        assert_eq!(expand_braces("\\{a,b\\}").unwrap(), ["\\{a,b\\}"]);
        assert!(expand_braces("{a").is_err());
    }

    #[test]
    fn a_backslash_escapes_glob_characters() {
        assert!(is_pattern("a*") && is_pattern("{a}") && is_pattern("[a]"));
        assert!(!is_pattern("a\\*b") && !is_pattern("a]b"));
        assert_eq!(unescape("a\\*b\\\\"), "a*b\\");
    }
}

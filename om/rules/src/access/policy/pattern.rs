//! The wildcards and variables in the texts of a policy.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ozone_model::native_acl::Identity;

use super::keys;

/// The part of a pattern between two stars: texts, with a `?` between each two.
struct Segment(Vec<String>);

impl Segment {
    fn strip_prefix<'t>(&self, mut text: &'t str) -> Option<&'t str> {
        for (at, part) in self.0.iter().enumerate() {
            if at > 0 {
                text = text.strip_prefix(|_: char| true)?;
            }
            text = text.strip_prefix(part.as_str())?;
        }
        Some(text)
    }

    fn strip_suffix<'t>(&self, mut text: &'t str) -> Option<&'t str> {
        for (at, part) in self.0.iter().rev().enumerate() {
            if at > 0 {
                text = text.strip_suffix(|_: char| true)?;
            }
            text = text.strip_suffix(part.as_str())?;
        }
        Some(text)
    }

    /// Returns the text after the first match.
    fn skip<'t>(&self, text: &'t str) -> Option<&'t str> {
        match &self.0[..] {
            [only] => Some(text.split_once(only.as_str())?.1),
            _ => text
                .char_indices()
                .find_map(|(at, _)| self.strip_prefix(&text[at..])),
        }
    }
}

/// Returns the value of `${name}`, where `name` may end with a default such as `, 'guest'`.
fn variable<'a>(name: &'a str, caller: &'a Identity) -> Option<Cow<'a, str>> {
    if matches!(name, "*" | "?" | "$") {
        return Some(name.into());
    }
    let (key, default) = match name.split_once(',') {
        Some((key, quoted)) => (
            key,
            Some(quoted.trim().strip_prefix('\'')?.strip_suffix('\'')?),
        ),
        None => (name, None),
    };
    keys::of_caller(&key.trim().to_ascii_lowercase(), caller)?.or(default.map(Cow::from))
}

/// Inserts the variables, whose values have no wildcards. Returns `None` if one has no value.
fn segments(pattern: &str, has_wildcards: bool, caller: &Identity) -> Option<Vec<Segment>> {
    let (mut all, mut parts, mut part) = (Vec::new(), Vec::new(), String::new());
    let mut rest = pattern.chars();
    while let Some(next) = rest.next() {
        match next {
            '$' if rest.as_str().starts_with('{') => {
                let (name, after) = rest.as_str()[1..].split_once('}')?;
                part.push_str(&variable(name, caller)?);
                rest = after.chars();
            }
            '*' | '?' if has_wildcards => {
                parts.push(std::mem::take(&mut part));
                if next == '*' {
                    all.push(Segment(std::mem::take(&mut parts)));
                }
            }
            _ => part.push(next),
        }
    }
    parts.push(part);
    all.push(Segment(parts));
    Some(all)
}

/// Inserts the variables. Returns `None` if one has no value.
pub(super) fn expand(text: &str, caller: &Identity) -> Option<String> {
    segments(text, false, caller)?.pop()?.0.pop()
}

/// `*` matches any text, and `?` one character. Without `?`, this takes linear time.
pub(super) fn matches(pattern: &str, text: &str, caller: &Identity) -> bool {
    if is_fixed(pattern) {
        return pattern == text;
    }
    match segments(pattern, true, caller).as_deref() {
        Some([only]) => only.strip_prefix(text) == Some(""),
        Some([first, middle @ .., last]) => first
            .strip_prefix(text)
            .and_then(|rest| last.strip_suffix(rest))
            .and_then(|inner| middle.iter().try_fold(inner, |rest, it| it.skip(rest)))
            .is_some(),
        _ => false,
    }
}

/// One character of a pattern whose variables are inserted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Star,
    Any,
    Literal(char),
}

/// Returns patterns of which one matches a text exactly if `pattern` matches `start` followed by that text.
pub(super) fn after(pattern: &str, start: &str, caller: &Identity) -> Vec<String> {
    let Some(segments) = segments(pattern, true, caller) else {
        return Vec::new();
    };
    let mut tokens = Vec::new();
    for (at, segment) in segments.iter().enumerate() {
        tokens.extend((at > 0 && tokens.last() != Some(&Token::Star)).then_some(Token::Star));
        for (at, part) in segment.0.iter().enumerate() {
            tokens.extend((at > 0).then_some(Token::Any));
            tokens.extend(part.chars().map(Token::Literal));
        }
    }
    let mut positions = BTreeSet::from([0]);
    for next in start.chars() {
        let accepts = |at: usize| {
            [Token::Any, Token::Literal(next)]
                .iter()
                .any(|it| tokens.get(at) == Some(it))
        };
        let mut reached = BTreeSet::new();
        for mut at in positions {
            if tokens.get(at) == Some(&Token::Star) {
                reached.insert(at);
                at += 1;
            }
            reached.extend(accepts(at).then_some(at + 1));
        }
        positions = reached;
    }
    let text = |token: &Token| match token {
        Token::Star => "*".to_owned(),
        Token::Any => "?".to_owned(),
        Token::Literal(special @ ('*' | '?' | '$')) => format!("${{{special}}}"),
        Token::Literal(other) => other.to_string(),
    };
    let rest = |at: usize| tokens[at..].iter().map(text).collect();
    positions.into_iter().map(rest).collect()
}

/// Returns whether the text has neither wildcards nor variables.
pub(super) fn is_fixed(text: &str) -> bool {
    !text.contains(['*', '?']) && !text.contains("${")
}

/// Refuses an unknown or unclosed variable.
pub(super) fn parse(text: &str) -> Result<String, String> {
    let caller = Identity {
        address: Some(std::net::Ipv4Addr::LOCALHOST.into()),
        ..Identity::default()
    };
    match expand(text, &caller) {
        Some(_) => Ok(text.to_owned()),
        None => Err(format!(
            "{text:?} has an unknown variable: use one about the caller, such as ${{aws:username}}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all sequences of up to `length` pieces.
    fn texts(pieces: &[&str], length: usize) -> Vec<String> {
        let mut all = vec![String::new()];
        for _ in 0..length {
            let longer = all
                .iter()
                .flat_map(|it| pieces.iter().map(move |piece| format!("{it}{piece}")));
            all = longer.chain([String::new()]).collect();
        }
        all
    }

    #[test]
    fn the_rest_of_a_pattern_matches_like_the_whole() {
        let caller = Identity {
            user: "a*".to_owned(),
            ..Identity::default()
        };
        let ends = texts(&["a", "/", "*"], 2);
        for pattern in texts(&["a", "/", "*", "?", "${aws:username}"], 4) {
            for start in ["a", "aa", "b"] {
                let rests = after(&pattern, start, &caller);
                for end in &ends {
                    assert_eq!(
                        rests.iter().any(|it| matches(it, end, &caller)),
                        matches(&pattern, &format!("{start}{end}"), &caller),
                        "{pattern} for {start} and {end}: {rests:?}"
                    );
                }
            }
        }
    }
}

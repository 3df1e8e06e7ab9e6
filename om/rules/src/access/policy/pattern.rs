//! The wildcards and variables in the texts of a policy.

use std::borrow::Cow;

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

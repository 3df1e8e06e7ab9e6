//! Reversible spellings for the names that an interface cannot carry.
//!
//! A listing that left such names out would let a copy succeed without them. Each escape contains [`MARK`], and a name that
//! already looks like an escape is escaped itself, so two names never share a spelling. All other names stay as they are.

use std::borrow::Cow;

/// U+241B, the symbol for escape. Unlike `%` and `\`, it is in no ordinary name, and means nothing in a URL or a shell.
pub const MARK: &str = "␛";
/// Follows the name of an object that has a directory of the same name beside it. Alone, it names the content of the key that
/// ends with the slash of its directory.
const FILE_SUFFIX: &str = "␛file";
/// Hadoop's client refuses a colon, and `java.net.URI` replaces these two spaces with others.
const NOT_IN_HADOOP: [char; 3] = [':', '\u{2000}', '\u{2001}'];

/// Spells a name or a path of a filesystem bucket as text. A byte that is not UTF-8 becomes the mark and two hexadecimal digits.
pub fn to_text(name: &[u8]) -> Cow<'_, str> {
    spell(name, &[])
}

/// Like [`to_text`], and also escapes the characters that Hadoop's client cannot send back.
pub fn to_hadoop(name: &[u8]) -> Cow<'_, str> {
    spell(name, &NOT_IN_HADOOP)
}

fn spell<'n>(name: &'n [u8], unwanted: &[char]) -> Cow<'n, str> {
    if let Ok(text) = str::from_utf8(name)
        && !text.contains(MARK)
        && (unwanted.is_empty() || !text.contains(unwanted))
    {
        return text.into();
    }
    let mut text = String::new();
    let escaped = |byte: &u8| format!("{MARK}{byte:02X}");
    for chunk in name.utf8_chunks() {
        for (at, character) in chunk.valid().char_indices() {
            let rest = &chunk.valid().as_bytes()[at..];
            if unwanted.contains(&character) || leading_escape(rest).is_some() {
                text.extend(rest[..character.len_utf8()].iter().map(escaped));
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().iter().map(escaped));
    }
    text.into()
}

/// Reverses [`to_text`] and [`to_hadoop`].
pub fn from_text(text: &[u8]) -> Cow<'_, [u8]> {
    if text.is_ascii() {
        return text.into();
    }
    let (mut name, mut rest) = (Vec::with_capacity(text.len()), text);
    while let Some((first, after_first)) = rest.split_first() {
        let (byte, after) = leading_escape(rest).unwrap_or((*first, after_first));
        name.push(byte);
        rest = after;
    }
    name.into()
}

/// Returns the byte of the escape with which `text` begins, and the text after it. The colon is the only ASCII character that
/// has an escape, so no escape can hide a slash, a NUL or a reserved name from a check of the text.
fn leading_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let ([high, low], rest) = text
        .strip_prefix(MARK.as_bytes())?
        .split_first_chunk::<2>()?;
    let value = |digit: &u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    };
    let byte = value(high)? << 4 | value(low)?;
    (!byte.is_ascii() || byte == b':').then_some((byte, rest))
}

/// The text between two slashes of a key in an object store, which a mount shows as a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPart<'a> {
    pub text: &'a [u8],
    /// The entry is the object whose key ends with `text`, although longer keys imply a directory of that name.
    pub is_shadowed: bool,
}

impl<'a> KeyPart<'a> {
    /// The content of a key that ends with a slash, which a mount shows inside the directory of that key.
    pub const MARKER: Self = Self {
        text: b"",
        is_shadowed: true,
    };

    /// Returns the part for which a mount shows the entry `name`.
    pub fn of_entry(name: &'a [u8]) -> Self {
        let part = |text, is_shadowed| Self { text, is_shadowed };
        if let Some(text) = name.strip_suffix(FILE_SUFFIX.as_bytes()) {
            return part(text, true);
        }
        let text = name.strip_suffix(MARK.as_bytes());
        part(
            text.filter(|it| Self::needs_mark(it)).unwrap_or(name),
            false,
        )
    }

    /// Returns the name of the entry. Reverses [`of_entry`](Self::of_entry).
    pub fn entry(self) -> Cow<'a, [u8]> {
        let suffix = match self.is_shadowed {
            true => FILE_SUFFIX,
            false if Self::needs_mark(self.text) => MARK,
            false => return self.text.into(),
        };
        [self.text, suffix.as_bytes()].concat().into()
    }

    /// Whether the entry `name` differs from the part of the key for which it stands.
    pub fn is_escape(name: &[u8]) -> bool {
        KeyPart::of_entry(name).text.len() < name.len()
    }

    /// Whether `text` is no name in a filesystem, or would be taken for the escape of another part.
    pub fn needs_mark(mut text: &[u8]) -> bool {
        while let Some(shorter) = text.strip_suffix(MARK.as_bytes()) {
            text = shorter;
        }
        matches!(text, b"" | b"." | b"..") || text.ends_with(FILE_SUFFIX.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all sequences of up to four pieces.
    fn names(pieces: &[&[u8]]) -> Vec<Vec<u8>> {
        let mut all = vec![Vec::new()];
        for _ in 0..4 {
            let longer = all
                .iter()
                .flat_map(|name| pieces.iter().map(move |it| [&name[..], it].concat()));
            all = longer.chain([Vec::new()]).collect();
        }
        all
    }

    #[test]
    fn ordinary_names_stay_as_they_are() {
        for name in [
            "a", "100%", "%FC", "\\xFC", "Grüße", "a␛", "␛2F", "␛fc", "file",
        ] {
            let bytes = name.as_bytes();
            assert_eq!([to_text(bytes), to_hadoop(bytes)], [name, name]);
            assert_eq!(from_text(bytes), bytes);
            assert_eq!(KeyPart::of_entry(bytes).entry(), bytes);
            assert!(!KeyPart::is_escape(bytes), "{name}");
        }
    }

    #[test]
    fn each_name_comes_back_from_its_text() {
        assert_eq!(to_text(b"Gr\xfc\xdfe 15:00"), "Gr␛FC␛DFe 15:00");
        assert_eq!(to_hadoop(b"15:00"), "15␛3A00");
        let mark = MARK.as_bytes();
        for name in names(&[
            mark,
            &mark[..2],
            b"\xfc",
            b"F",
            b"C",
            b"3A",
            b":",
            "\u{2000}".as_bytes(),
        ]) {
            assert_eq!(from_text(to_text(&name).as_bytes()), &name[..]);
            assert_eq!(from_text(to_hadoop(&name).as_bytes()), &name[..]);
            assert!(!to_hadoop(&name).contains(NOT_IN_HADOOP));
        }
    }

    #[test]
    fn each_part_of_a_key_comes_back_from_its_entry() {
        for text in names(&[MARK.as_bytes(), b"file", b".", b"a"]) {
            for is_shadowed in [false, true] {
                let part = KeyPart {
                    text: &text,
                    is_shadowed,
                };
                let entry = part.entry();
                assert_eq!(KeyPart::of_entry(&entry), part);
                assert!(!matches!(&entry[..], b"" | b"." | b".."));
            }
        }
    }
}

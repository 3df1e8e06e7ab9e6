//! The ids of versions, and the addresses by which requests name them (docs/design/metadata.md).

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::namespace::InodeRow;

/// Precedes the id of a delete marker at the end of a refusal.
pub const MARKER_IN_REFUSAL: &str = ": it has the delete marker ";
/// No key has this character.
const SEPARATOR: char = '\0';
/// The ids of Ceph have 31 characters, those of Amazon 32, and those of MinIO 36.
const FOREIGN_LENGTHS: RangeInclusive<usize> = 31..=36;

/// Identifies a version or a delete marker of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionId {
    /// The entry that was written while versioning was not enabled.
    Null,
    /// Any other entry. Its id shows its position, also after its deletion.
    Unique {
        /// See [`InodeRow::version_time_ms`].
        time_ms: u64,
        /// The object id, which is never reused.
        object_id: u64,
    },
    /// An imported entry, whose id does not have the form of ours. The text is padded with NUL.
    Foreign([u8; *FOREIGN_LENGTHS.end()]),
}

/// The text is no [`VersionId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidVersionId;

impl fmt::Display for InvalidVersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "Invalid version id specified: expected null, 32 hexadecimal digits, or an imported id",
        )
    }
}

impl std::error::Error for InvalidVersionId {}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Unique { time_ms, object_id } => write!(f, "{time_ms:016x}{object_id:016x}"),
            Self::Foreign(text) => {
                f.write_str(String::from_utf8_lossy(text).trim_end_matches('\0'))
            }
        }
    }
}

impl FromStr for VersionId {
    type Err = InvalidVersionId;

    /// Accepts only one spelling of each id, because policies compare ids as text.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "null" {
            return Ok(Self::Null);
        }
        if !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Self::foreign(text);
        }
        if text.len() != 32
            || !text
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        {
            return Err(InvalidVersionId);
        }
        let number = |digits| u64::from_str_radix(digits, 16).map_err(|_| InvalidVersionId);
        Ok(Self::Unique {
            time_ms: number(&text[..16])?,
            object_id: number(&text[16..])?,
        })
    }
}

impl VersionId {
    fn foreign(text: &str) -> Result<Self, InvalidVersionId> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if !FOREIGN_LENGTHS.contains(&text.len()) || !text.bytes().all(is_allowed) {
            return Err(InvalidVersionId);
        }
        let mut padded = [0; *FOREIGN_LENGTHS.end()];
        padded[..text.len()].copy_from_slice(text.as_bytes());
        Ok(Self::Foreign(padded))
    }
}

/// Returns the name of one version of `key`. A request on an existing key takes it in place of the key.
pub fn address(key: &str, version: VersionId) -> String {
    format!("{key}{SEPARATOR}{version}")
}

/// Reverses [`address`]. Returns any other name unchanged.
pub fn split(name: &str) -> (&str, Option<VersionId>) {
    match name
        .split_once(SEPARATOR)
        .map(|(key, id)| (key, id.parse()))
    {
        Some((key, Ok(version))) => (key, Some(version)),
        _ => (name, None),
    }
}

/// Returns a key or an [`address`] in the form for people.
pub fn describe(name: &str) -> String {
    match split(name) {
        (key, Some(version)) => format!("{key} (version {version})"),
        (key, None) => key.to_owned(),
    }
}

impl InodeRow {
    /// Returns the id of this version of its key.
    pub fn version_id(&self) -> VersionId {
        if let Some(id) = self.foreign_id() {
            return id;
        }
        match &self.object_version {
            Some(version) if !version.is_null => VersionId::Unique {
                time_ms: version.time_ms,
                object_id: self.public_id(),
            },
            _ => VersionId::Null,
        }
    }

    /// Returns the id that the source of an import has given this entry. It shows no position, even if it looks like ours.
    pub fn foreign_id(&self) -> Option<VersionId> {
        self.object_version.as_ref()?.foreign_id.parse().ok()
    }

    /// Returns the time that orders the entries of a key, in ms since the epoch. A key from before versioning has its
    /// arrival, or else its modification time, unless that was set to the future.
    pub fn version_time_ms(&self) -> u64 {
        match &self.object_version {
            Some(version) => version.time_ms,
            None if self.arrival_ms != 0 => self.arrival_ms,
            None => self.mtime_ns.min(self.ctime_ns) / 1_000_000,
        }
    }

    /// Returns whether this entry records a deletion, and has no content.
    pub fn is_delete_marker(&self) -> bool {
        self.object_version
            .as_ref()
            .is_some_and(|it| it.is_delete_marker)
    }

    /// Returns the key of a noncurrent version or a delete marker.
    pub fn noncurrent_key(&self) -> Option<&[u8]> {
        Some(&self.object_version.as_ref()?.key[..]).filter(|key| !key.is_empty())
    }

    /// Returns that key with the version id, or the key of a draft, in the form for people.
    pub fn noncurrent_name(&self) -> Option<String> {
        if !self.draft_key.is_empty() {
            return Some(format!(
                "{} (draft)",
                String::from_utf8_lossy(&self.draft_key)
            ));
        }
        let key = String::from_utf8_lossy(self.noncurrent_key()?);
        Some(describe(&address(&key, self.version_id())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_spelling_of_an_id_makes_an_address() {
        for id in [
            VersionId::Null,
            VersionId::Unique {
                time_ms: 0xab,
                object_id: 7,
            },
        ] {
            let name = address("a/", id);
            assert_eq!(split(&name), ("a/", Some(id)));
            for other in [name.to_uppercase(), address(&name, id), format!("{name}0")] {
                assert_eq!(split(&other), (other.as_str(), None));
            }
        }
    }

    #[test]
    fn the_ids_of_other_stores_keep_their_spelling() {
        for text in [
            "4bf6a9b4-ae8b-4a89-a3b9-6832986e36e4",
            "3HL4kqtJlcpXroDTDmJ.rmSpXd3dIb_Y",
        ] {
            assert_eq!(text.parse::<VersionId>().unwrap().to_string(), text);
            for other in [&text[..20], &text.repeat(2), &text.replace('4', "/")] {
                assert_eq!(other.parse::<VersionId>(), Err(InvalidVersionId));
            }
        }
    }
}

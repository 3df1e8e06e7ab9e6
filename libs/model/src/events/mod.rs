//! The entries of a bucket's journal as S3's events, for webhooks and for MinIO's listen stream.
//!
//! Events concern the keys that S3 lists: regular files, and directories as keys with a trailing slash.

mod record;
#[cfg(test)]
mod tests;

use ozone_proto::journal::{JournalEntry, JournalKind, JournalOperation, WriteSource};

pub use self::record::Source;

/// The form of events that a consumer expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// That of webhooks.
    Amazon,
    /// That of the listen stream.
    Minio,
}

/// The kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventName {
    /// An upload, or any other finished file under a new name.
    Put,
    /// A copy within the cluster.
    Copy,
    /// An upload in parts.
    CompleteMultipartUpload,
    /// A key or a version has gone.
    Delete,
    /// A delete marker hides the key.
    DeleteMarkerCreated,
}

impl EventName {
    /// All names that are ever sent.
    pub const ALL: [Self; 5] = [
        Self::Put,
        Self::Copy,
        Self::CompleteMultipartUpload,
        Self::Delete,
        Self::DeleteMarkerCreated,
    ];

    /// Returns the name as a configuration has it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Put => "s3:ObjectCreated:Put",
            Self::Copy => "s3:ObjectCreated:Copy",
            Self::CompleteMultipartUpload => "s3:ObjectCreated:CompleteMultipartUpload",
            Self::Delete => "s3:ObjectRemoved:Delete",
            Self::DeleteMarkerCreated => "s3:ObjectRemoved:DeleteMarkerCreated",
        }
    }

    /// Whether `pattern` is this name, or its family, such as `s3:ObjectCreated:*`.
    pub fn matches(self, pattern: &str) -> bool {
        let name = self.as_str();
        let family = name.rsplit_once(':').map(|(family, _)| family);
        pattern == name || pattern.strip_suffix(":*") == family
    }

    const fn is_removal(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteMarkerCreated)
    }
}

/// Whether any event matches `pattern`.
pub fn is_sent(pattern: &str) -> bool {
    EventName::ALL.iter().any(|name| name.matches(pattern))
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq)]
pub struct Event<'a> {
    /// The kind.
    pub name: EventName,
    /// The key, without escapes.
    pub key: String,
    /// The cause.
    pub entry: &'a JournalEntry,
}

impl Event<'_> {
    /// Whether the name matches one of `patterns`, and the key has both ends. These have no wildcards.
    pub fn matches(&self, patterns: &[String], prefix: &str, suffix: &str) -> bool {
        patterns.iter().any(|pattern| self.name.matches(pattern))
            && self.key.starts_with(prefix)
            && self.key.ends_with(suffix)
    }
}

/// Whether `entry` stands for further keys below its directory. `ReadJournalRequest::tree` returns their entries, whose events
/// come first.
pub fn has_tree(entry: &JournalEntry) -> bool {
    entry.is_tree
}

/// Returns the events of the entry's own names, a removal before a creation.
pub fn of_entry(entry: &JournalEntry, dialect: Dialect) -> Vec<Event<'_>> {
    let is_directory = entry.kind() == JournalKind::Directory;
    let is_key = entry.kind() == JournalKind::File || (is_directory && !entry.is_implied);
    let event = |name, path: &[u8], is_directory: bool| {
        // S3 cannot represent names that are not UTF-8.
        let mut key = std::str::from_utf8(path).ok()?.to_owned();
        if is_directory && !key.ends_with('/') {
            key.push('/');
        }
        let is_shortened = entry.is_shortened && key.contains("…/");
        (!path.is_empty() && !is_shortened).then_some(Event { name, key, entry })
    };
    // After an exchange, the other entry knows whether the name is still a key.
    let is_refilled = entry.is_exchange && entry.replaced_kind() == entry.kind();
    let hides_file =
        entry.replaced_id != 0 && entry.replaced_kind() == JournalKind::File && !entry.is_exchange;
    let removed = |name| event(name, &entry.path, is_directory).filter(|_| is_key && !is_refilled);
    let created = |path| {
        let name = match (entry.operation(), entry.source()) {
            (JournalOperation::Write, WriteSource::Copy) => EventName::Copy,
            (JournalOperation::Write, WriteSource::Multipart) => EventName::CompleteMultipartUpload,
            _ => EventName::Put,
        };
        event(name, path, is_directory).filter(|_| is_key && !entry.is_unfinished)
    };
    let events = match entry.operation() {
        JournalOperation::Create if is_directory => [created(&entry.path), None],
        JournalOperation::Write | JournalOperation::Link | JournalOperation::Undelete => {
            [created(&entry.path), None]
        }
        JournalOperation::Delete if entry.is_delete_marker => {
            [removed(EventName::DeleteMarkerCreated), None]
        }
        JournalOperation::Delete => [removed(EventName::Delete), None],
        // mc would delete its copy of the current object.
        JournalOperation::DeleteVersion if dialect == Dialect::Amazon => {
            [removed(EventName::Delete), None]
        }
        JournalOperation::Rename if is_key => {
            [removed(EventName::Delete), created(&entry.new_path)]
        }
        // A symbolic link or a special file has taken the name of a key.
        JournalOperation::Rename if hides_file => {
            [event(EventName::Delete, &entry.new_path, false), None]
        }
        JournalOperation::Create if hides_file && !is_key => {
            [event(EventName::Delete, &entry.path, false), None]
        }
        _ => [None, None],
    };
    events.into_iter().flatten().collect()
}

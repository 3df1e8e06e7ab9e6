//! `raft-meta`: the format version, vote and purge point of a log.
//!
//! The file holds human-readable `key=value` lines followed by a CRC, and is replaced atomically.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::path::Path;

use ozone_common::checksum::crc32c;
use ozone_disk::{Disk, replace_file};
use uuid::Uuid;

use crate::RaftError;
use crate::types::{LogId, MemberId, Vote, log_id};

pub(super) const META_NAME: &str = "raft-meta";
/// Version of the format of all files of a log. Version 2 added the segment salt.
pub(super) const FORMAT_VERSION: u8 = 2;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) vote: Option<Vote>,
    /// Entries up to here may be missing from the files.
    pub(super) purged: Option<LogId>,
}

impl Meta {
    pub(super) fn save(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        replace_file(disk, &dir.join(META_NAME), self.to_text().as_bytes())
    }

    /// Returns `None` if the log has never been created. Fails if the file is damaged or has another format version.
    pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, RaftError> {
        let path = dir.join(META_NAME);
        let bytes = match disk.read(&path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(RaftError::Io {
                    action: "read",
                    path,
                    source,
                });
            }
        };
        let corrupt = |reason: &str| RaftError::Corrupt {
            file: path.clone(),
            offset: 0,
            reason: reason.to_owned(),
        };
        let values = parse_lines(&bytes).map_err(corrupt)?;
        let version = values.get("version").and_then(|text| text.parse().ok());
        match version.ok_or_else(|| corrupt("no version"))? {
            FORMAT_VERSION => Self::from_values(&values).map(Some).map_err(corrupt),
            found => Err(RaftError::UnsupportedFormat {
                dir: dir.to_path_buf(),
                found,
                supported: FORMAT_VERSION,
            }),
        }
    }

    fn to_text(&self) -> String {
        let mut text = format!("version={FORMAT_VERSION}\n");
        // Writing to a string cannot fail.
        if let Some(vote) = &self.vote {
            let (term, id) = (vote.leader_id.term, vote.leader_id.voted_for);
            let _ = write!(
                text,
                "term={term}\nvotedFor={id}\nelected={}\n",
                vote.committed
            );
        }
        if let Some(purged) = &self.purged {
            let term = purged.committed_leader_id().term;
            let _ = write!(text, "purgedTerm={term}\npurgedIndex={}\n", purged.index());
        }
        let crc = crc32c(text.as_bytes());
        let _ = writeln!(text, "crc32c={crc:08x}");
        text
    }

    fn from_values(values: &BTreeMap<&str, &str>) -> Result<Self, &'static str> {
        let number = |key| values.get(key).and_then(|v| v.parse::<u64>().ok());
        let vote = match values.get("votedFor") {
            None => None,
            Some(id) => {
                let id = MemberId(Uuid::parse_str(id).map_err(|_| "votedFor is not a UUID")?);
                let term = number("term").ok_or("no term")?;
                Some(match values.get("elected") {
                    Some(&"true") => Vote::new_committed(term, id),
                    _ => Vote::new(term, id),
                })
            }
        };
        let purged = match number("purgedIndex") {
            None => None,
            Some(index) => Some(log_id(number("purgedTerm").ok_or("no purgedTerm")?, index)),
        };
        Ok(Self { vote, purged })
    }
}

/// Verifies the checksum and returns the `key=value` pairs.
fn parse_lines(bytes: &[u8]) -> Result<BTreeMap<&str, &str>, &'static str> {
    let text = std::str::from_utf8(bytes).map_err(|_| "not text")?;
    let (body, crc) = text.rsplit_once("crc32c=").ok_or("no checksum")?;
    if format!("{:08x}", crc32c(body.as_bytes())) != crc.trim_end() {
        return Err("checksum mismatch");
    }
    Ok(body
        .lines()
        .filter_map(|line| line.split_once('='))
        .collect())
}

/// Checks the format version of a group's log without opening or changing the log. Blocks.
///
/// Fails only with [`RaftError::UnsupportedFormat`]. A missing or damaged log is reported when the group is opened.
pub fn check_log_format(disk: &dyn Disk, storage_dir: &Path, group: Uuid) -> Result<(), RaftError> {
    let dir = storage_dir.join(group.to_string()).join(super::DIR_NAME);
    match Meta::load(disk, &dir) {
        Err(error @ RaftError::UnsupportedFormat { .. }) => Err(error),
        _ => Ok(()),
    }
}

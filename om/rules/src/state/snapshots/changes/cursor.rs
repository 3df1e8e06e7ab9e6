//! The position of a comparison between two pages. Clients store it, so the field numbers must not change.

use ozone_om_schema::ChangeLogEntry;
use ozone_proto::ids::ObjectId;
use prost::Message;

use crate::error::{OmError, Result, refuse};

/// A log entry causes at most a walk in each tree.
const MAX_WALKS: usize = 2;

#[derive(Message)]
pub(super) struct Cursor {
    /// The root's id and the indexes of the trees.
    #[prost(uint64, repeated, tag = "1")]
    subject: Vec<u64>,
    /// Whether the whole trees are walked instead of the log.
    #[prost(bool, tag = "2")]
    pub(super) is_whole: bool,
    /// The last log entry that was read. That of an inode has no name.
    #[prost(message, optional, tag = "3")]
    logged: Option<Place>,
    /// The last directory whose own row was compared.
    #[prost(uint64, tag = "4")]
    pub(super) touched: u64,
    /// The last compared name of the logged inode, while it may have more.
    #[prost(message, optional, tag = "5")]
    pub(super) link: Option<Place>,
    /// The last one runs first.
    #[prost(message, repeated, tag = "6")]
    pub(super) walks: Vec<Walk>,
}

/// A name in the directory `id`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Place {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) name: Vec<u8>,
}

impl Place {
    pub(super) fn start_of(id: u64) -> Self {
        let name = Vec::new();
        Self { id, name }
    }
}

/// A depth-first walk below the directory `top`. It needs no stack, because each directory knows its parent.
#[derive(Message)]
pub(super) struct Walk {
    #[prost(bool, tag = "1")]
    pub(super) is_old: bool,
    #[prost(uint64, tag = "2")]
    pub(super) top: u64,
    #[prost(message, required, tag = "3")]
    pub(super) after: Place,
}

pub(super) fn invalid() -> OmError {
    refuse::invalid("the cursor does not belong to these snapshots: start again without it")
}

impl Cursor {
    pub(super) fn parse(bytes: &[u8], subject: Vec<u64>) -> Result<Self> {
        if bytes.is_empty() {
            return Ok(Self {
                subject,
                ..Self::default()
            });
        }
        let fits = |it: &Self| it.subject == subject && it.walks.len() <= MAX_WALKS;
        Self::decode(bytes).ok().filter(fits).ok_or_else(invalid)
    }

    pub(super) fn begin_walk(&mut self, is_old: bool, top: u64) {
        let after = Place::start_of(top);
        self.walks.push(Walk { is_old, top, after });
    }

    pub(super) fn logged(&self) -> Option<ChangeLogEntry> {
        let Place { id, name } = self.logged.clone()?;
        Some(match name.is_empty() {
            true => ChangeLogEntry::Inode(ObjectId(id)),
            false => ChangeLogEntry::Name {
                directory: ObjectId(id),
                name,
            },
        })
    }

    pub(super) fn set_logged(&mut self, place: Place) {
        self.logged = Some(place);
    }
}

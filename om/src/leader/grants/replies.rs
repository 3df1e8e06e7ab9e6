//! Grants leases on the inodes and names in a reply.

use ozone_model::grants::Caps;
use ozone_model::prefixes;
use ozone_proto::namespace::{DirRef, Inode};

use super::{Footprint, Grants, ReadStamp, Scope};
use crate::state::{mirror, namespace};

/// The parts of a reply that a session may cache.
#[derive(Default)]
pub(crate) struct Leasable<'r> {
    /// The directory whose names the reply describes.
    directory: Option<u64>,
    inodes: Vec<&'r mut Inode>,
    /// The reply's flag for a leased negative lookup.
    absence: Option<&'r mut bool>,
    may_reveal_buckets: bool,
    are_separate: bool,
}

impl<'r> Leasable<'r> {
    /// Inodes that the request's targets already cover.
    pub(crate) fn inodes(inodes: impl IntoIterator<Item = &'r mut Inode>) -> Self {
        Self {
            inodes: inodes.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Inodes that were found or created by name, and may be buckets. The lease also covers `dir`, if given.
    pub(crate) fn entries(
        dir: Option<&DirRef>,
        inodes: impl IntoIterator<Item = &'r mut Inode>,
    ) -> Self {
        Self {
            directory: dir.map(namespace::id_of),
            may_reveal_buckets: true,
            ..Self::inodes(inodes)
        }
    }

    /// The absence of a name in `dir`. `leased` receives whether the lease was granted.
    pub(crate) fn absence(dir: Option<&DirRef>, leased: &'r mut bool) -> Self {
        Self {
            directory: dir.map(namespace::id_of),
            absence: Some(leased),
            ..Self::default()
        }
    }

    /// Also covers the absence of other names in the directory. `leased` receives whether the lease was granted.
    pub(crate) fn with_absence(self, leased: &'r mut bool) -> Self {
        Self {
            absence: Some(leased),
            ..self
        }
    }

    /// Lets each inode get its lease without the others: a new file, although its directory is contended.
    pub(crate) fn separately(self) -> Self {
        Self {
            are_separate: true,
            ..self
        }
    }

    /// Returns the object ids of the inodes.
    pub(crate) fn inode_ids(&self) -> impl Iterator<Item = u64> {
        self.inodes.iter().map(|inode| id_of(inode))
    }

    /// Whether one of the files has a write lease, and so grows without a revocation.
    pub(crate) fn has_growing_file(&self) -> bool {
        let mut rows = self.inodes.iter().filter_map(|inode| inode.row.as_ref());
        rows.any(|row| row.hsync_client != 0)
    }

    /// Returns the directories whose names or rows the reply shows. The request may have created them.
    pub(crate) fn directories(&self, buckets: &[u64]) -> Footprint {
        let subdirectory = |inode: &Inode| {
            let row = inode.row.as_ref().filter(|row| namespace::is_dir(row))?;
            Some(Scope::new(
                inode.r#ref.as_ref()?.dir?.bucket_id,
                row.object_id,
            ))
        };
        self.inodes
            .iter()
            .filter_map(|inode| subdirectory(inode))
            .chain(
                buckets
                    .first()
                    .zip(self.directory)
                    .map(|(bucket, dir)| Scope::new(*bucket, dir)),
            )
            .collect()
    }

    /// Returns the buckets among the entries. They may have been created after the targets were resolved.
    pub(crate) fn buckets(&self) -> Vec<u64> {
        let entries = self.inodes.iter().filter(|_| self.may_reveal_buckets);
        entries
            .filter_map(|inode| namespace::as_bucket(inode))
            .collect()
    }
}

impl Grants {
    /// Grants `session` leases on a reply that was read after `read_stamp`, and marks them in the reply. `is_readable`
    /// returns whether the lease on a file may include a read delegation.
    pub(crate) fn grant_reply(
        &self,
        session: u64,
        read_stamp: ReadStamp,
        (reply, buckets): (Leasable<'_>, &[u64]),
        is_readable: impl Fn(u64) -> bool,
    ) {
        // A directory of an object store may show the rights of its bucket.
        let has_prefixes = reply.inode_ids().any(prefixes::is_directory_id);
        let rights: Vec<u64> = buckets
            .iter()
            .filter(|_| has_prefixes)
            .map(|bucket| prefixes::rights_id(*bucket))
            .collect();
        let objects: Vec<u64> = reply
            .inode_ids()
            .chain(rights.iter().copied())
            .chain(reply.directory)
            .collect();
        let found = self.lease_each(session, read_stamp, &objects, &rights);
        // A file that another session writes has no lease, and does not keep the names from having theirs.
        let is_leased = |foreign: &Option<Caps>| foreign.is_some_and(super::permits_lease);
        let is_whole = found.iter().all(Option::is_some)
            && (reply.directory.is_none() || found.last().is_some_and(is_leased));
        for (inode, foreign) in reply.inodes.into_iter().zip(&found) {
            let id = id_of(inode);
            inode.leased = is_leased(foreign)
                && (is_whole || (reply.are_separate && !prefixes::is_directory_id(id)));
            // The release of an orphan revokes no lease, so only the OM can tell whether it still exists.
            // It must also see each open of an incomplete draft, to refuse it.
            let may_open = inode
                .row
                .as_ref()
                .is_some_and(|row| row.nlink > 0 && !mirror::is_incomplete_draft(row));
            inode.read_delegated =
                inode.leased && may_open && *foreign == Some(Caps::empty()) && is_readable(id);
        }
        if let Some(leased) = reply.absence {
            *leased = is_whole;
        }
    }
}

fn id_of(inode: &Inode) -> u64 {
    inode.row.as_ref().map_or(0, |row| row.object_id)
}

//! Turns the keys and the ids of prefixes in replies and notices into the mount's directories.

use ozone_model::prefixes::{self, NEW_RIGHTS, VANISHED};
use ozone_proto::namespace::{Change, DirRef, Inode, RenewLeasesResponse};
use ozone_proto::om::om_response::Body as Response;

use super::table::{Table, Tree};

impl Table {
    /// `dirs` is the result of [`translate`](Self::translate). With `has_new_rights`, directories lose the leases in the reply.
    pub(super) fn restore(
        &mut self,
        reply: &mut Response,
        dirs: &[Option<DirRef>],
        has_new_rights: bool,
    ) {
        let inodes: Vec<&mut Inode> = match reply {
            Response::Lookup(it) => it.inode.iter_mut().collect(),
            Response::GetAttr(it) => it.inode.iter_mut().collect(),
            Response::SetAttr(it) => it.inode.iter_mut().collect(),
            Response::GetExtents(it) => it.inode.iter_mut().collect(),
            Response::ReadDir(it) => it.entries.iter_mut().collect(),
            Response::DelegateDirectory(it) => it
                .page
                .iter_mut()
                .flat_map(|page| &mut page.entries)
                .chain(&mut it.directory)
                .collect(),
            Response::Create(it) => it.inode.iter_mut().chain(&mut it.parent).collect(),
            Response::Link(it) => it.inode.iter_mut().chain(&mut it.parent).collect(),
            Response::Rename(it) => it.from_parent.iter_mut().chain(&mut it.to_parent).collect(),
            Response::Unlink(it) => {
                it.object_id = self.number(Tree::Live, it.object_id);
                self.remove(it.object_id);
                it.parent.iter_mut().collect()
            }
            Response::Batch(it) => {
                for (inode, dir) in it
                    .outcomes
                    .iter_mut()
                    .zip(dirs)
                    .filter_map(|(it, dir)| it.inode.as_mut().zip(*dir))
                {
                    self.restore_inode(inode, dir, has_new_rights);
                }
                return;
            }
            // The mount takes only the row of a file from the others.
            _ => return,
        };
        if let [Some(dir)] = *dirs {
            inodes
                .into_iter()
                .for_each(|inode| self.restore_inode(inode, dir, has_new_rights));
        }
    }

    fn restore_inode(&mut self, inode: &mut Inode, dir: DirRef, has_new_rights: bool) {
        if let Some(location) = &mut inode.r#ref {
            if prefixes::is_directory_id(location.object_id) {
                location.object_id = self.insert(&dir, &location.name);
            }
            (location.dir, location.name) = (
                Some(dir),
                location.name.slice_ref(prefixes::split(&location.name).1),
            );
        }
        if let Some(row) = inode
            .row
            .as_mut()
            .filter(|row| prefixes::is_directory_id(row.object_id))
        {
            row.object_id = self.number(Tree::of(&dir), row.object_id);
            inode.leased &= !has_new_rights;
        }
    }

    /// Returns whether a bucket has new rights.
    pub(super) fn restore_notices(&mut self, reply: &mut RenewLeasesResponse) -> bool {
        for id in reply
            .recalls
            .iter_mut()
            .flat_map(|recall| &mut recall.object_ids)
        {
            *id = self.number(Tree::Live, *id);
        }
        let rights = Vec::from_iter(
            reply
                .invalidations
                .extract_if(.., |it| it.name == NEW_RIGHTS),
        );
        for change in &mut reply.invalidations {
            change.object_id = self.number(Tree::Live, change.object_id);
            if change.name == VANISHED {
                (change.name, change.all_names) = (Default::default(), true);
            }
        }
        for change in &rights {
            let directories =
                self.live(|bucket, _| prefixes::rights_id(bucket) == change.object_id);
            let notice = |object_id| Change {
                object_id,
                name: Default::default(),
                ..change.clone()
            };
            reply
                .invalidations
                .extend(directories.into_iter().map(notice));
        }
        !rights.is_empty()
    }
}

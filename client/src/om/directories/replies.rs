//! Turns the keys and the ids of prefixes in replies and notices into the mount's directories.

use ozone_model::prefixes::{self, NEW_RIGHTS, VANISHED, is_number};
use ozone_proto::namespace::{Change, DirRef, Inode, RenewLeasesResponse};
use ozone_proto::om::om_response::Body as Response;

use super::table::{Table, Tree};

impl Table {
    /// `dirs` is the result of [`translate`](Self::translate). `epoch` is the table's at that time.
    pub(super) fn restore(&mut self, reply: &mut Response, dirs: &[Option<DirRef>], epoch: u64) {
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
                    self.restore_inode(inode, dir, epoch, true);
                }
                return;
            }
            // The mount takes only the row of a file from the others.
            _ => return,
        };
        if let [Some(dir)] = *dirs {
            inodes
                .into_iter()
                .for_each(|inode| self.restore_inode(inode, dir, epoch, false));
        }
        if let Response::DelegateDirectory(it) = reply {
            // Another mount may have buffered changes of a subdirectory.
            for entry in it.page.iter_mut().flat_map(|page| &mut page.entries) {
                entry.row.take_if(|row| is_number(row.object_id));
            }
        }
    }

    fn restore_inode(&mut self, inode: &mut Inode, dir: DirRef, epoch: u64, is_own: bool) {
        if let Some(row) = &inode.row
            && dir.snapshot == 0
            && prefixes::is_directory_id(row.object_id)
        {
            self.identify(row, is_own);
        }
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
            inode.leased &= epoch == self.epoch;
        }
    }

    pub(super) fn restore_notices(&mut self, reply: &mut RenewLeasesResponse) {
        for id in reply
            .recalls
            .iter_mut()
            .flat_map(|recall| &mut recall.object_ids)
            .chain(&mut reply.wanted_back)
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
        self.epoch += rights.len() as u64;
    }
}

//! Turns the keys and the ids of prefixes in replies and notices into the mount's directories.

use bytes::Bytes;
use ozone_common::escape::KeyPart;
use ozone_model::prefixes::{self, NEW_RIGHTS, VANISHED, is_number};
use ozone_proto::namespace::{Change, DirRef, Inode, RenewLeasesResponse};
use ozone_proto::om::om_response::Body as Response;

use super::table::{Table, Tree};

/// Returns the name under which the mount shows the last part of a key.
pub(super) fn entry_name(part: Bytes, is_shadowed: bool) -> Bytes {
    let text = &part[..];
    let entry = KeyPart { text, is_shadowed }.entry();
    match entry.len() == text.len() {
        true => part.clone(),
        false => entry.into_owned().into(),
    }
}

/// Follows [`Table::restore`], and names the files that a directory shadows. `asked` is the escaped name in the request, if any.
pub(super) fn restore_escapes(reply: &mut Response, asked: Option<Bytes>) {
    let inode = match reply {
        Response::ReadDir(page) => {
            let all = page.entries.iter_mut().filter_map(|it| it.r#ref.as_mut());
            for file in all.filter(|it| page.shadowed.contains(&it.object_id)) {
                let part = file.name.slice_ref(KeyPart::of_entry(&file.name).text);
                file.name = entry_name(part, true);
            }
            return;
        }
        // The OM's notices have the parts of keys, so they would never end the lease on an escaped name.
        Response::Lookup(it) if asked.is_some() => {
            it.absence_leased = false;
            it.inode.iter_mut().for_each(|inode| inode.leased = false);
            &mut it.inode
        }
        Response::GetAttr(it) => &mut it.inode,
        Response::SetAttr(it) => &mut it.inode,
        Response::GetExtents(it) => &mut it.inode,
        _ => return,
    };
    if let Some(asked) = asked
        && let Some(location) = inode.as_mut().and_then(|it| it.r#ref.as_mut())
        && KeyPart::of_entry(&location.name).text == KeyPart::of_entry(&asked).text
    {
        location.name = asked;
    }
}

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
            let is_directory = prefixes::is_directory_id(location.object_id);
            if is_directory {
                location.object_id = self.insert(&dir, &location.name);
            }
            location.dir = Some(dir);
            location.name = match !is_directory && location.name.ends_with(b"/") {
                true => KeyPart::MARKER.entry().into_owned().into(),
                false => entry_name(
                    location.name.slice_ref(prefixes::split(&location.name).1),
                    false,
                ),
            };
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

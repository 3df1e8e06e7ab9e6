//! Row delegations: the right of one mount to buffer the close and the attributes of a file that it has created in a
//! shared directory (docs/adr/0029).
//!
//! No other session has a lease on the file. The delegation is recalled and returned like that of a directory. A request
//! recalls only the delegations that exist when it starts: later ones belong to files that are created concurrently.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use futures::future::join_all;
use ozone_proto::namespace::InodeRef;

use crate::leader::leases::{DirectoryId, Leases};

/// Most row delegations of all sessions. Each belongs to an open file.
const MAX_DELEGATIONS: usize = 100_000;

/// The files whose rows a request may read or change.
pub(crate) enum Files {
    Id(u64),
    Entry(DirectoryId, Bytes),
    /// Those with this name in any directory of a bucket.
    Named(u64, Bytes),
    Inside(DirectoryId),
}

struct Delegation {
    session: u64,
    dir: DirectoryId,
    name: Bytes,
}

/// The delegations by object id, and two indexes.
#[derive(Default)]
pub(super) struct Table {
    files: HashMap<u64, Delegation>,
    by_directory: BTreeSet<(DirectoryId, u64)>,
    by_name: BTreeSet<(Bytes, DirectoryId, u64)>,
}

impl Table {
    pub(super) fn is_foreign(&self, file: u64, session: u64) -> bool {
        self.files
            .get(&file)
            .is_some_and(|held| held.session != session)
    }

    pub(super) fn end_all(&mut self, session: u64) {
        let held = self
            .files
            .iter()
            .filter(|(_, held)| held.session == session);
        for file in held.map(|(file, _)| *file).collect::<Vec<_>>() {
            self.end(session, file);
        }
    }

    fn insert(&mut self, file: u64, held: Delegation) {
        self.by_directory.insert((held.dir, file));
        self.by_name.insert((held.name.clone(), held.dir, file));
        self.files.insert(file, held);
    }

    fn end(&mut self, session: u64, file: u64) {
        if !self.is_foreign(file, session)
            && let Some(held) = self.files.remove(&file)
        {
            self.by_directory.remove(&(held.dir, file));
            self.by_name.remove(&(held.name, held.dir, file));
        }
    }

    fn find(&self, files: Files) -> Vec<u64> {
        let (first, name) = match files {
            Files::Id(file) => return vec![file],
            Files::Entry(dir, name) => (dir, Some(name)),
            Files::Named(bucket, name) => (DirectoryId::all(bucket), Some(name)),
            Files::Inside(dir) => (dir, None),
        };
        let last = if first.is_all() {
            DirectoryId::new(first.bucket, u64::MAX)
        } else {
            first
        };
        match name {
            Some(name) => {
                let found = self
                    .by_name
                    .range((name.clone(), first, 0)..=(name, last, u64::MAX));
                found.map(|(_, _, file)| *file).collect()
            }
            None => {
                let found = self.by_directory.range((first, 0)..=(last, u64::MAX));
                found.map(|(_, file)| *file).collect()
            }
        }
    }
}

impl Leases {
    /// Delegates the row of a new file to the session that has its lease. Returns false if another client may know it.
    pub(crate) fn delegate_row(&self, session: u64, file: &InodeRef) -> bool {
        let dir = DirectoryId::of(&file.dir.unwrap_or_default());
        let can_return = self.holder(session).is_some();
        let mut rows = self.rows.write();
        if !can_return
            || rows.files.len() >= MAX_DELEGATIONS
            || rows.files.contains_key(&file.object_id)
        {
            return false;
        }
        // A copy, because the name shares the buffer of the whole reply.
        let name = Bytes::copy_from_slice(&file.name);
        rows.insert(file.object_id, Delegation { session, dir, name });
        drop(rows);
        // Checked afterwards: a request that these checks miss finds the delegation.
        let is_alone = self.holders(file.object_id).all(|id| id == session)
            && !self.delegations.lock().is_busy(
                DirectoryId::all(dir.bucket),
                session,
                self.clock.monotonic(),
            );
        if !is_alone {
            self.end_rows(session, &[file.object_id]);
        }
        is_alone
    }

    pub(crate) fn has_row_delegations(&self) -> bool {
        !self.rows.read().files.is_empty()
    }

    /// Ends the session's delegations of `files`.
    pub(crate) fn end_rows(&self, session: u64, files: &[u64]) {
        let mut rows = self.rows.write();
        files.iter().for_each(|file| rows.end(session, *file));
    }

    /// Recalls other sessions' delegations of `wanted`, if there are any. The future completes when each holder has sent
    /// its changes or its lease has expired.
    pub(crate) fn recall_rows(
        &self,
        wanted: Vec<Files>,
        session: u64,
    ) -> Option<impl Future<Output = ()> + Send + '_> {
        let mut foreign: BTreeMap<u64, Vec<DirectoryId>> = BTreeMap::new();
        let rows = self.rows.read();
        let files: BTreeSet<u64> = wanted
            .into_iter()
            .flat_map(|files| rows.find(files))
            .collect();
        for file in files {
            if let Some(held) = rows.files.get(&file).filter(|held| held.session != session) {
                foreign
                    .entry(held.session)
                    .or_default()
                    .push(DirectoryId::new(held.dir.bucket, file));
            }
        }
        let recalls: Vec<_> = foreign
            .into_iter()
            .map(|(holder, files)| self.recall_rows_from(holder, files))
            .collect();
        (!recalls.is_empty()).then_some(async move { drop(join_all(recalls).await) })
    }

    async fn recall_rows_from(&self, session: u64, files: Vec<DirectoryId>) {
        if let Some((holder, number)) = self.holder(session).zip(self.send_recall(session, &files))
        {
            holder.wait_returned(number, &*self.clock).await;
        }
        let files: Vec<u64> = files.iter().map(|file| file.object).collect();
        self.end_rows(session, &files);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delegation_is_found_by_name_and_directory_until_its_holder_ends_it() {
        let (mut table, dir) = (Table::default(), DirectoryId::new);
        for (file, dir, name) in [
            (1, dir(5, 6), "a"),
            (2, dir(5, 6), "b"),
            (3, dir(5, 7), "a"),
            (4, dir(8, 9), "a"),
        ] {
            table.insert(
                file,
                Delegation {
                    session: 10,
                    dir,
                    name: name.into(),
                },
            );
        }
        table.end(11, 1);
        assert_eq!(table.find(Files::Entry(dir(5, 6), "a".into())), [1]);
        assert_eq!(table.find(Files::Named(5, "a".into())), [1, 3]);
        assert_eq!(table.find(Files::Inside(dir(5, 6))), [1, 2]);
        assert_eq!(table.find(Files::Inside(DirectoryId::all(5))), [1, 2, 3]);
        table.end_all(10);
        assert!(table.by_name.is_empty() && table.by_directory.is_empty());
    }
}

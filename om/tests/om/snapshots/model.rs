//! Applies random operations to a bucket, and records its tree at each snapshot.

use std::collections::BTreeMap;
use std::path::Path;

use ozone_kv::Keys;
use ozone_om::state::namespace;
use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;

use super::oracle::{Entry, EntryLocation, Tree, tree};
use crate::support::{Om, extent, rename, unlink};

pub(crate) struct Model {
    pub(crate) om: Om,
    pub(crate) root: DirRef,
    pub(crate) session: u64,
    random: u64,
    pub(super) next_block: u64,
    next_name: u64,
    pub(crate) recorded: BTreeMap<String, (u64, Tree)>,
}

impl Model {
    pub(crate) fn new(dir: &Path, seed: u64) -> Self {
        let mut om = Om::open(dir);
        let (root, session) = om.bucket();
        Self {
            om,
            root,
            session,
            random: seed,
            next_block: 1,
            next_name: 1,
            recorded: BTreeMap::new(),
        }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % limit
    }

    pub(crate) fn live(&self) -> Tree {
        tree(&*self.om.state.store().unwrap(), self.root)
    }

    pub(crate) fn pick(
        &mut self,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Option<(EntryLocation, Entry)> {
        let mut found: Vec<_> = self.live().into_iter().filter(|(_, e)| wanted(e)).collect();
        match found.len() as u64 {
            0 => None,
            count => Some(found.swap_remove(self.below(count) as usize)),
        }
    }

    /// Picks a random directory, possibly the bucket's root.
    fn directory(&mut self) -> DirRef {
        let found = self.pick(|entry| namespace::is_dir(&entry.row));
        let root = self.root;
        match found {
            Some((_, entry)) if self.below(3) > 0 => DirRef {
                parent_id: entry.row.object_id,
                ..root
            },
            _ => root,
        }
    }

    fn name(&mut self) -> String {
        self.next_name += 1;
        // Reuse names, to cause conflicts.
        format!("n{}", self.next_name % 40)
    }

    pub(crate) fn at(&self, location: &EntryLocation) -> DirRef {
        DirRef {
            parent_id: location.0,
            ..self.root
        }
    }

    pub(crate) fn write(&mut self, location: &EntryLocation, entry: &Entry) {
        let inode = namespace::inode(&self.at(location), &location.1, entry.row.clone());
        let local = self.next_block;
        self.next_block += 1;
        let (at, length) = (self.below(6) * 100, 50 + self.below(200));
        self.om.block(self.session, local);
        self.om
            .commit(&inode, self.session, vec![extent(at, length, local, 0)]);
        self.om.release(self.session, local);
    }

    fn snapshot_request(&mut self, kind: Type, body: Body) -> OmResponse {
        self.om.send(OmRequest {
            cmd_type: kind.into(),
            body: Some(body),
            ..Default::default()
        })
    }

    pub(crate) fn snapshot(&mut self) {
        let name = format!("snap{}", self.next_name);
        self.next_name += 1;
        let tree = self.live();
        let request = CreateSnapshotRequest {
            volume_name: Some("vol".into()),
            bucket_name: Some("bucket".into()),
            snapshot_name: Some(name.clone()),
            snapshot_id: Some(ozone_proto::hdds::Uuid {
                most_sig_bits: 7,
                least_sig_bits: self.next_name.cast_signed(),
            }),
            ..Default::default()
        };
        let body = Body::CreateSnapshotRequest(request);
        let response = self.snapshot_request(Type::CreateSnapshot, body);
        assert_eq!(response.status(), Status::Ok, "{response:?}");
        let index = self.om.log.len() as u64;
        self.recorded.insert(name, (index, tree));
    }

    pub(crate) fn delete_snapshot(&mut self) {
        let count = self.recorded.len() as u64;
        if count == 0 {
            return;
        }
        let at = self.below(count) as usize;
        self.delete_nth_snapshot(at);
    }

    /// Counts in the order of names.
    pub(super) fn delete_nth_snapshot(&mut self, at: usize) {
        let name = self.recorded.keys().nth(at).unwrap().clone();
        let (index, _) = self.recorded.remove(&name).unwrap();
        let request = DeleteSnapshotRequest {
            volume_name: Some("vol".into()),
            bucket_name: Some("bucket".into()),
            snapshot_name: Some(name),
            ..Default::default()
        };
        let body = Body::DeleteSnapshotRequest(request);
        let response = self.snapshot_request(Type::DeleteSnapshot, body);
        assert_eq!(response.status(), Status::Ok, "{response:?}");
        if self.below(2) == 0 {
            self.reclaim(index);
        }
    }

    fn reclaim(&mut self, index: u64) {
        loop {
            let request = ReclaimSnapshotRequest {
                bucket_id: self.root.bucket_id,
                index,
                limit: 2,
            };
            let body = Body::ReclaimSnapshot(request);
            let response = self.snapshot_request(Type::ReclaimSnapshot, body);
            match response.body {
                Some(Reply::ReclaimSnapshot(done)) if done.done => return,
                Some(Reply::ReclaimSnapshot(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    pub(crate) fn reclaim_all(&mut self) {
        while self.om.rows(tables::DELETED) + self.om.rows(tables::DELETED_DIRECTORY) > 0 {
            self.om.purge();
        }
        let store = self.om.state.store().unwrap();
        let deleted = tables::SNAPSHOT_DELETED.scan_keys(&store, &Keys::all(), usize::MAX);
        drop(store);
        for key in deleted.unwrap() {
            self.reclaim(key.index);
        }
    }

    pub(super) fn delete_tree(&mut self) {
        if let Some((_, entry)) = self.pick(|entry| namespace::is_dir(&entry.row)) {
            let key_args = KeyArgs {
                volume_name: "vol".into(),
                bucket_name: "bucket".into(),
                key_name: String::from_utf8(entry.path).unwrap(),
                recursive: Some(true),
                ..Default::default()
            };
            let request = DeleteKeyRequest {
                key_args,
                holders: None,
                as_object: None,
            };
            let response = self.om.call(Body::DeleteKeyRequest(request));
            assert_eq!(response.status(), Status::Ok, "{response:?}");
        }
    }

    fn link(&mut self) {
        let Some((location, entry)) = self.pick(|entry| !namespace::is_dir(&entry.row)) else {
            return;
        };
        let source = namespace::inode(&self.at(&location), &location.1, entry.row);
        let dir = self.directory();
        let name = self.name();
        self.om.call(Body::Link(LinkRequest {
            source: source.r#ref,
            dir: Some(dir),
            name: name.into(),
            known_dir: None,
        }));
    }

    pub(crate) fn step(&mut self) {
        match self.below(20) {
            0..4 => {
                let (dir, name) = (self.directory(), self.name());
                if self.free(dir, &name) {
                    self.om.create(dir, &name, InodeKind::File);
                }
            }
            4..6 => {
                let (dir, name) = (self.directory(), self.name());
                if self.free(dir, &name) {
                    self.om.create(dir, &name, InodeKind::Directory);
                }
            }
            6..11 => {
                if let Some((location, entry)) = self.pick(|e| !namespace::is_dir(&e.row)) {
                    self.write(&location, &entry);
                }
            }
            11 => self.change_attributes(),
            12 => self.link(),
            13..15 => {
                if let Some((location, _)) = self.pick(|_| true) {
                    let (to, name) = (self.directory(), self.name());
                    let from_name = String::from_utf8(location.1.clone()).unwrap();
                    let from = self.at(&location);
                    self.om
                        .call(Body::Rename(rename(from, &from_name, to, &name)));
                }
            }
            15..17 => {
                if let Some((location, entry)) = self.pick(|_| true) {
                    let name = String::from_utf8(location.1.clone()).unwrap();
                    let directory = namespace::is_dir(&entry.row);
                    self.om
                        .call(unlink(self.at(&location), &name, directory, None));
                }
            }
            17 => self.delete_tree(),
            18 => self.snapshot(),
            _ if self.below(2) == 0 => self.delete_snapshot(),
            _ => self.om.purge(),
        }
    }

    fn change_attributes(&mut self) {
        let Some((location, entry)) = self.pick(|_| true) else {
            return;
        };
        let size = (!namespace::is_dir(&entry.row)).then(|| self.below(300));
        let inode = namespace::inode(&self.at(&location), &location.1, entry.row);
        self.om.call(Body::SetAttr(SetAttrRequest {
            r#ref: inode.r#ref,
            mode: Some(0o600 + self.next_name as u32 % 64),
            size,
            ..Default::default()
        }));
    }

    fn free(&self, dir: DirRef, name: &str) -> bool {
        let store = self.om.state.store().unwrap();
        namespace::child(&*store, &dir, name.as_bytes())
            .unwrap()
            .is_none()
    }
}

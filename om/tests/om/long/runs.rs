//! The long tests of [`crate::runs`].

use bytes::Bytes;
use ozone_kv::{Row, RowSource};
use ozone_om::ops::inode::batch::apply_in_runs;
use ozone_om::state::apply::CommandContext;
use ozone_om::store::layout_version::LayoutVersion;
use ozone_om::tables;
use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::fixture::snapshot;
use crate::kept_files;
use crate::quotas::set_quota;
use crate::support::{Om, inline};

/// Generates the parts of a mount, a few of which are refused.
struct Mount {
    random: StdRng,
    session: u64,
    next_id: u64,
    directories: Vec<DirRef>,
    /// Also those that are refused or removed.
    files: Vec<InodeRef>,
}

impl Mount {
    fn new_name(&mut self) -> (Option<DirRef>, Bytes) {
        let dir = self.directories.choose(&mut self.random).copied();
        (dir, self.random.random_range(0..200).to_string().into())
    }

    fn create(&mut self, kind: InodeKind) -> Part {
        let ((dir, name), object_id) = (self.new_name(), self.next_id);
        self.next_id += 1;
        let inode = InodeRef {
            dir,
            name: name.clone(),
            object_id,
        };
        match kind {
            InodeKind::File => self.files.push(inode),
            _ => self.directories.push(DirRef {
                parent_id: object_id,
                ..dir.unwrap()
            }),
        }
        Part::Create(CreateRequest {
            dir,
            name,
            kind: kind.into(),
            gid: self.random.random_range(0..2),
            exclusive: true,
            object_id,
            ..Default::default()
        })
    }

    fn grow(&mut self) -> Part {
        let file = self.files.choose(&mut self.random).cloned();
        match self.random.random_range(0..20) {
            _ if file.is_none() => self.create(InodeKind::File),
            0..=1 => self.create(InodeKind::Directory),
            2..=8 => self.create(InodeKind::File),
            9..=15 => Part::Commit(CommitRequest {
                r#ref: file,
                extents: vec![inline(self.random.random_range(0..500), &[7; 100])],
                session: self.session,
                ..Default::default()
            }),
            16..=18 => Part::SetAttr(SetAttrRequest {
                r#ref: file,
                gid: Some(self.random.random_range(0..3)),
                ..Default::default()
            }),
            _ => {
                let (dir, name) = self.new_name();
                self.files.push(InodeRef {
                    dir,
                    name: name.clone(),
                    ..file.clone().unwrap()
                });
                Part::Link(LinkRequest {
                    source: file,
                    dir,
                    name,
                    ..Default::default()
                })
            }
        }
    }

    fn remove(&mut self) -> Option<BatchPart> {
        let at = self.random.random_range(0..self.files.len().max(1));
        let file = self.files.get(at)?.clone();
        // An open file stays in use as an orphan.
        let is_open = self.random.random_ratio(1, 4);
        if !is_open {
            self.files.swap_remove(at);
        }
        let holders = OpenHolders {
            object_id: file.object_id,
            sessions: Vec::from_iter(is_open.then_some(self.session)),
        };
        Some(BatchPart {
            finishes: false,
            change: Some(Part::Unlink(UnlinkRequest {
                dir: file.dir,
                name: file.name,
                holders: Some(holders),
                ..Default::default()
            })),
            precondition: Some(Precondition {
                removed_id: file.object_id,
                content_token: ozone_proto::UNFENCED,
                ..Default::default()
            }),
            time_ns: 0,
        })
    }

    fn batch(&mut self) -> BatchRequest {
        let removals = self.random.random_range(0..5);
        let mut parts = Vec::from_iter((0..removals).filter_map(|_| self.remove()));
        for _ in 0..self.random.random_range(0..12) {
            parts.push(BatchPart {
                change: Some(self.grow()),
                precondition: None,
                time_ns: self.random.random_range(0..3),
                finishes: false,
            });
        }
        BatchRequest {
            parts,
            ..Default::default()
        }
    }
}

/// The reply, the sorted invalidations, and all rows after a batch that is not written.
type Effect = (BatchResponse, Vec<(u64, Bytes, bool)>, Vec<Vec<Row>>);

/// Also returns the number of rows of ancestors and extents that the batch has read.
fn effect(om: &Om, session: u64, batch: &BatchRequest, max_run: usize) -> (Effect, usize) {
    let store = om.state.store().unwrap();
    let mut rows = store.overlay();
    let command = CommandContext {
        layout: LayoutVersion::CURRENT,
        index: om.log.len() as u64 + 1,
        time_ns: 1 << 50,
        session,
        ..Default::default()
    };
    let (reply, changes) = apply_in_runs(batch, &command, &mut rows, max_run).unwrap();
    let changes = changes.into_iter();
    let mut changes = Vec::from_iter(changes.map(|it| (it.object_id, it.name, it.unlinked)));
    changes.sort();
    let all = |table: &_| rows.scan_raw(*table, &[], None, usize::MAX).unwrap();
    let dump = tables::ALL.iter().map(all).collect();
    ((reply, changes, dump), command.items_read.get())
}

#[test]
fn runs_have_the_effect_of_single_parts_beside_quotas_snapshots_links_and_orphans() {
    let (mut statuses, mut reads) = (Vec::new(), [0, 0]);
    for seed in 0..15 {
        let temp = tempfile::tempdir().unwrap();
        let mut om = Om::open(temp.path());
        let (root, session) = om.bucket();
        let mut mount = Mount {
            random: StdRng::seed_from_u64(seed),
            session,
            next_id: om.reserve(session, 1000),
            directories: vec![root],
            files: Vec::new(),
        };
        if seed >= 12 {
            assert_eq!(kept_files::set(&mut om, Some(kept_files::DAY)), Status::Ok);
        }
        // A mount gets a reservation only from the larger quota.
        if let Some((space, names)) =
            [None, Some((12_000, 25)), Some((16 << 20, 100))][seed as usize % 3]
        {
            assert_eq!(set_quota(&mut om, "", Some(space), Some(names)), Status::Ok);
        }
        for round in 0..25 {
            if seed % 2 == 0 && round == 5 {
                assert_eq!(om.call(snapshot("first")).status(), Status::Ok);
            }
            if seed % 3 == 2 && round % 4 == 0 {
                let reserve = ReserveQuotaRequest {
                    session,
                    root: Some(root),
                    wants_more: true,
                    ..Default::default()
                };
                assert!(om.call_as(session, Body::ReserveQuota(reserve)).success());
            }
            let batch = mount.batch();
            let [single, joined] = [1, usize::MAX].map(|run| effect(&om, session, &batch, run));
            assert!(
                single.0 == joined.0,
                "seed {seed}, round {round}: {batch:?}"
            );
            statuses.extend(single.0.0.outcomes.iter().map(|it| it.status));
            reads = [reads[0] + single.1, reads[1] + joined.1];
            om.call_as(session, Body::Batch(batch));
        }
        assert_eq!(kept_files::usage(&om, root).names > 0, seed >= 12);
    }
    for status in [Status::Ok, Status::QuotaExceeded, Status::Stale] {
        assert!(statuses.contains(&(status as u32)), "{status:?}");
    }
    assert!(reads[1] < reads[0], "no run has saved a read: {reads:?}");
}

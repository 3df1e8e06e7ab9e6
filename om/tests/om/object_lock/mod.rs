//! No verb of the registry alters a locked version, whatever the wall clock shows.

pub(crate) mod attacks;
mod restore;

use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_om::state::apply::CommandContext;
use ozone_om::state::namespace::{self, key_path};
use ozone_om::store::layout_version::LayoutVersion;
use ozone_om::{ops, tables};
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;
use ozone_proto::settings::*;
use ozone_proto::version;

use crate::object_store::object_store;
use crate::objects::{args, delete, put};
use crate::support::{Om, extent, inline};

pub(crate) const DAY_MS: u64 = 86_400_000;
const KEY: &str = "top/dir/file";
/// The wall clock has jumped far beyond the retention of 30 days.
pub(crate) const JUMPED: Moment = Moment {
    wall_ms: 366 * DAY_MS,
    uptime_ms: DAY_MS,
};
pub(crate) const ENDED: Moment = Moment {
    wall_ms: 30 * DAY_MS,
    uptime_ms: 30 * DAY_MS,
};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Place {
    Filesystem,
    Current,
    Noncurrent,
}

/// A bucket in which [`KEY`] is under a compliance lock.
pub(crate) struct Vault {
    pub(crate) om: Om,
    root: DirRef,
    session: u64,
    file: InodeRef,
    /// The name of the locked version.
    address: String,
    /// The state in which [`Vault::after`] finds the bucket.
    mirror: Option<Box<MirrorState>>,
    _dir: tempfile::TempDir,
}

pub(crate) fn setting(value: impl Into<BucketSetting>) -> Body {
    let value = value.into();
    Body::SetBucketSetting(SetBucketSettingRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        kind: value.kind().into(),
        value: Some(value),
        expected: None,
    })
}

fn retain(key: &str, mode: RetentionMode, until_ms: u64) -> Body {
    let retention = Some(Retention {
        mode: mode.into(),
        until_ms,
    });
    Body::SetObjectLock(SetObjectLockRequest {
        key_args: KeyArgs {
            lock: Some(LockChange {
                retention,
                legal_hold: None,
            }),
            ..args(key)
        },
    })
}

pub(crate) fn verb_of(body: &Body) -> String {
    format!("{body:?}").split('(').next().unwrap().to_owned()
}

impl Vault {
    pub(crate) fn new(place: Place) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        om.default_replication = Some("THREE".parse::<Redundancy>().unwrap().into());
        let (root, session) = if place == Place::Filesystem {
            om.bucket()
        } else {
            let root = object_store(&mut om);
            assert!(om.call(setting(Versioning { enabled: true })).success());
            (root, om.open_session())
        };
        om.block(session, 1);
        let key_args = KeyArgs {
            extents: vec![extent(0, 100, 1, 0)],
            session: Some(session),
            ..args(KEY)
        };
        let due = Some(Due {
            days: 1,
            ..Default::default()
        });
        let rules = vec![LifecycleRule {
            enabled: true,
            expiration: due,
            noncurrent_expiration: due,
            ..Default::default()
        }];
        for body in [
            setting(ObjectLock::default()),
            setting(Lifecycle {
                rules,
                ..Default::default()
            }),
            Body::PutKey(PutKeyRequest { key_args }),
            retain(KEY, RetentionMode::Compliance, ENDED.wall_ms),
        ] {
            assert_eq!(om.call(body).message, None);
        }
        assert_eq!(put(&mut om, "other"), Status::Ok);
        let (file, row) = find(&om, &root, KEY);
        if place == Place::Noncurrent {
            assert_eq!(delete(&mut om, KEY), Status::Ok);
        }
        Self {
            om,
            root,
            session,
            file,
            address: version::address(KEY, row.version_id()),
            mirror: None,
            _dir: dir,
        }
    }

    /// Root sends the request, and bypasses governance.
    pub(crate) fn request(&self, body: Body, now: Moment) -> OmRequest {
        OmRequest {
            context: Some(CallContext {
                session: Some(self.session),
                uid: Some(0),
                bypass_governance: Some(true),
                ..Default::default()
            }),
            leader_context: Some(LeaderContext {
                time_ns: Some(now.wall_ms * 1_000_000),
                uptime_ms: Some(now.uptime_ms),
                ..Default::default()
            }),
            body: Some(body),
            ..Default::default()
        }
    }

    /// Describes the locked version as it would be after `attack`. The vault does not change.
    pub(crate) fn after(&self, attack: Option<&Body>, now: Moment) -> Option<String> {
        let store = self.om.state.store().unwrap();
        let mut rows = store.overlay();
        let command = CommandContext {
            index: self.om.log.len() as u64 + 1,
            layout: LayoutVersion::CURRENT,
            time_ns: now.wall_ms * 1_000_000,
            uptime_ms: now.uptime_ms,
            session: self.session,
            ..Default::default()
        };
        let fenced = command.apply(&mut rows, |apply| {
            let bucket = namespace::bucket(apply, "vol", "bucket")?;
            apply.put_bucket(&BucketRow {
                mirror: self.mirror.clone(),
                ..bucket
            });
            Ok(())
        });
        fenced.unwrap();
        let outcome = match attack {
            None => Ok(()),
            Some(Body::Batch(batch)) => {
                ops::inode::batch::apply(batch, &command, &mut rows).map(drop)
            }
            Some(body) => command
                .apply(&mut rows, |apply| {
                    ops::apply(&self.request(body.clone(), now), apply)
                })
                .map(drop),
        };
        assert!(outcome.err().is_none_or(|it| it.is_refusal()), "{attack:?}");
        let found = command.apply(&mut rows, |apply| {
            let root = namespace::root_of(apply, "vol", "bucket")?;
            let freed = tables::FREED_BLOCK.any(apply, &Keys::all())?;
            Ok(key_path::resolve(apply, &root, &self.address)?.map(|(.., it)| (it.row, freed)))
        });
        let (it, freed) = found.ok()?.0?;
        Some(format!(
            "{:?}",
            (
                it.public_id(),
                it.size,
                it.extents,
                it.mtime_ns,
                it.metadata,
                it.nlink,
                it.lock,
                it.replication,
                freed
            )
        ))
    }
}

pub(crate) fn find(om: &Om, root: &DirRef, key: &str) -> (InodeRef, InodeRow) {
    let (dir, name, found) = key_path::resolve(&*om.state.store().unwrap(), root, key)
        .unwrap()
        .unwrap();
    (
        InodeRef {
            dir: Some(dir),
            name: name.into(),
            object_id: found.row.object_id,
        },
        found.row,
    )
}

/// The test above shows that the attacks cover the registry, and that they succeed at this time without the fence.
#[test]
fn no_verb_alters_a_file_in_the_target_of_a_mirror() {
    for place in [Place::Filesystem, Place::Current, Place::Noncurrent] {
        let mut vault = Vault::new(place);
        let (attacks, intact) = (vault.attacks(), vault.after(None, ENDED));
        let phase = MirrorPhase::Receiving.into();
        vault.mirror = Some(Box::new(MirrorState {
            phase,
            token: 1,
            ..Default::default()
        }));
        for attack in &attacks {
            assert_eq!(
                vault.after(Some(attack), ENDED),
                intact,
                "{place:?}: {attack:?}"
            );
        }
    }
}

#[test]
fn a_lock_binds_the_rest_of_its_batch() {
    let mut vault = Vault::new(Place::Filesystem);
    let default_retention = Some(DefaultRetention {
        mode: RetentionMode::Compliance.into(),
        days: 1,
        years: 0,
    });
    assert!(
        vault
            .om
            .call(setting(ObjectLock { default_retention }))
            .success()
    );
    let file = vault.om.create(vault.root, "new", InodeKind::File).r#ref;
    let write = batch_part::Change::Commit(CommitRequest {
        r#ref: file.clone(),
        session: vault.session,
        extents: vec![inline(0, b"x")],
        mtime_ns: 1,
        ..Default::default()
    });
    let chmod = batch_part::Change::SetAttr(SetAttrRequest {
        r#ref: file,
        mode: Some(0o444),
        ..Default::default()
    });
    let parts = [write.clone(), chmod, write].map(|change| BatchPart {
        change: Some(change),
        ..Default::default()
    });
    let batch = Body::Batch(BatchRequest {
        parts: parts.to_vec(),
        ..Default::default()
    });
    let request = vault.request(batch, JUMPED);
    let Some(om_response::Body::Batch(reply)) = vault.om.log(request).unwrap().body else {
        panic!("the whole batch was refused");
    };
    assert_eq!(
        Vec::from_iter(reply.outcomes.iter().map(|it| it.status)),
        [Status::Ok, Status::Ok, Status::PermissionDenied].map(|it| it as u32)
    );
}

#[test]
fn an_extension_under_a_wrong_clock_does_not_shorten_the_retention() {
    let mut vault = Vault::new(Place::Current);
    let extension = vault.request(
        retain(KEY, RetentionMode::Compliance, JUMPED.wall_ms + 1),
        JUMPED,
    );
    assert!(vault.om.log(extension).unwrap().success());
    let lock = find(&vault.om, &vault.root, KEY).1.object_lock();
    assert!(lock.is_active(Moment {
        wall_ms: u64::MAX,
        uptime_ms: 365 * DAY_MS
    }));
}

#[test]
fn a_deleted_directory_is_purged_although_the_clock_goes_back() {
    let mut vault = Vault::new(Place::Filesystem);
    let key_args = KeyArgs {
        recursive: Some(true),
        ..args("top")
    };
    let deletion = vault.request(
        Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args,
            ..Default::default()
        }),
        ENDED,
    );
    assert!(vault.om.log(deletion).unwrap().success());
    (0..4).for_each(|_| vault.om.purge());
    assert_eq!(
        (
            vault.om.rows(tables::DELETED_DIRECTORY),
            vault.om.rows(tables::FILE)
        ),
        (0, 1)
    );
}

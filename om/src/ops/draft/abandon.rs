//! AbandonDraft: [keeps](kept_drafts) the changes that a mount has left unpublished, after its crash or a loss of written data.
//!
//! A mount publishes a draft before it releases the file, or has queued that under the delegation of the directory, which this
//! request recalls. So a draft that no session has open then is abandoned.

use futures::{StreamExt, TryStreamExt, stream};
use ozone_common::ids::SessionId;
use ozone_kv::Keys;
use ozone_model::prefixes::{directory_id, is_directory_id};
use ozone_om_schema::DraftKey;
use ozone_proto::ids::VolumeId;
use ozone_proto::namespace::{
    AbandonDraftRequest, AbandonDraftResponse, DirRef, DraftRow, InodeRef,
};
use ozone_proto::om::om_request::Body;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse, unless_refused};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaseEffects, Operation, Plan, Prepare, Proposer, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::unlink::UNKNOWN_HOLDERS;
use crate::state::namespace::{self, drafts, kept_drafts};
use crate::state::target::Target;
use crate::store::layout_version::{Feature, LayoutVersion};
use crate::tables;

/// Commands of one eviction that are in flight at a time.
const CONCURRENCY: usize = 64;

/// Whether a live mount other than `except` may have the file open.
pub(crate) fn is_open(leader: &Leader, file: u64, except: u64) -> bool {
    let is_alive = |session| {
        session != except
            && leader.open_files.has_leases(session)
            && leader.open_files.silence(session, leader.now()).is_some()
    };
    let mut holders = leader.open_files.holders(file, true).into_iter();
    holders.any(|it| it == UNKNOWN_HOLDERS || is_alive(it))
}

/// Whether the last writer of a draft lives, and has not told this leader which files it has open.
pub(crate) fn awaits_writer(leader: &Leader, record: &DraftRow) -> bool {
    leader.open_files.has_leases(record.session) && !leader.open_files.has_announced(record.session)
}

/// Returns the request for a row of [`tables::DRAFT`] that has lost its writer, unless it needs none for now.
pub(crate) fn request(
    DraftKey { bucket, name }: DraftKey,
    record: &DraftRow,
    is_open: bool,
) -> Option<AbandonDraftRequest> {
    let keeps_name = record.has_only_grown || is_open;
    // Without a size, the layout may not be finalized.
    if keeps_name && (record.abandoned_ms != 0 || record.base_size.is_none()) {
        return None;
    }
    let location = InodeRef {
        dir: Some(DirRef::root(VolumeId(record.volume_id), bucket)),
        object_id: match record.object_id {
            0 => directory_id(bucket.0, &name),
            file => file,
        },
        name: name.into(),
    };
    Some(AbandonDraftRequest {
        r#ref: Some(location),
        holders: None,
        keeps_name,
        session: record.session,
    })
}

/// Settles the drafts of a mount that has just died or was evicted: before the next program reads content that then
/// disappears, and before an evicted mount can claim its failed descriptors as open.
pub(crate) async fn after_session(leader: &Leader, proposer: &dyn Proposer, session: u64) {
    if let Err(error) = Box::pin(abandon_all(leader, proposer, session)).await {
        tracing::warn!(session, %error, "the drafts of an ended session stay until no client has them open");
    }
}

/// Scans the drafts of all mounts, on a blocking thread. An index by session would cost each new file two more writes.
async fn abandon_all(leader: &Leader, proposer: &dyn Proposer, session: u64) -> Result<()> {
    let own = leader.read(move |rows| {
        let mut own = Vec::new();
        tables::DRAFT.for_each(rows, Keys::all(), |key, record| {
            own.extend(
                (record.session == session && record.object_id != 0).then_some((key, record)),
            );
            Ok(())
        })?;
        Ok(own)
    });
    let abandon = |(key, record): (DraftKey, DraftRow)| async move {
        let (_no_opens, holders) = leader.begin_unlink(Some(record.object_id), session).unzip();
        if let Some(request) = request(key, &record, is_open(leader, record.object_id, session)) {
            let request = AbandonDraftRequest { holders, ..request };
            unless_refused(proposer.propose_checked(Body::AbandonDraft(request)).await)?;
        }
        Ok(())
    };
    stream::iter(own.await?)
        .map(abandon)
        .buffer_unordered(CONCURRENCY)
        .try_collect()
        .await
}

impl Operation for AbandonDraftRequest {
    type Reply = AbandonDraftResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        effects: LeaseEffects::METADATA,
        ..Verb::write(Access::Right(Right::Write), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }

    fn plan(&self) -> Plan {
        Plan {
            since_layout: match self.keeps_name {
                true => Feature::KeptDrafts.layout(),
                false => LayoutVersion::FIRST,
            },
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for AbandonDraftRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if self.keeps_name {
            return Ok(());
        }
        if !ctx.is_internal() {
            return Err(refuse::invalid("only the OM sets drafts aside"));
        }
        let file = ctx
            .leader
            .await_create(self.r#ref.clone())
            .await
            .filter(|id| !is_directory_id(*id));
        // Delays opens, so that none follows the check.
        self.holders = ctx.begin_unlink(file);
        match file {
            Some(id) if is_open(ctx.leader, id, 0) => Err(refuse::stale(id)),
            _ => Ok(()),
        }
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let (location, root) = namespace::ref_of(self.r#ref.as_ref())?;
        let name = &location.name;
        // The old object counts again.
        apply.usage.is_exempt = true;
        match drafts::record(apply, root, name)? {
            Some(record) if record.object_id == location.object_id && record.object_id != 0 => {
                let session = if apply.command.is_internal {
                    self.session
                } else {
                    apply.command.session
                };
                if !self.keeps_name || record.session == session {
                    mark(apply, root, name, record);
                }
                if !self.keeps_name && !record.has_only_grown {
                    kept_drafts::set_aside(apply, root, name, self.holders.as_ref())?;
                }
            }
            _ if self.keeps_name => {}
            Some(record)
                if record.object_id == 0
                    && !tables::SESSION.contains(apply, &SessionId(record.session))? =>
            {
                apply.delete(tables::DRAFT, &DraftKey::of(root, name));
                if namespace::bucket_by_id(apply, root.volume(), root.bucket())?.is_some() {
                    apply.name_changed(root, name);
                } else {
                    namespace::prefixes::index::remove_path(apply, root, name);
                }
            }
            _ => {}
        }
        Ok(AbandonDraftResponse {})
    }
}

fn mark(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], mut record: DraftRow) {
    if apply.command.layout.has(Feature::KeptDrafts) && record.session != drafts::MIRROR {
        record.abandoned_ms = apply.time_ms().max(1);
        drafts::put_record(apply, root, name, &record);
    }
}

//! Serves a read from the live tables or from a snapshot, on the leader or on a follower.

use std::ops::Range;
use std::sync::Arc;

use ozone_model::grants::NO_BYTES;
use ozone_proto::ids::BucketId;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::access::{AsOf, Remembered, Visible};
use crate::error::Result;
use crate::leader::grants::{Footprint, UnsentWrites};
use crate::ops::operation::RowBound;
use crate::ops::{self, special};
use crate::replica::Replica;
use crate::request::call::Call;
use crate::request::targets::RequestTargets;
use crate::request::targets::recorder::Recorder;
use crate::request::targets::unsent::WithUnsent;
use crate::state::principal::Principal;
use crate::state::snapshots;
use crate::state::snapshots::reads::split;
use crate::state::target::Target;
use crate::store::rows::Rows;
use crate::store::{Store, View};

/// Serves a read from the live tables, if the caller may make it. A read barrier has preceded.
pub(crate) async fn read_live(
    replica: &Replica,
    call: &Call<'_>,
    prepared: Box<Body>,
) -> Result<Reply> {
    let checked = call.principal.clone();
    let read = move |rows: &View<'_>| read_checked(&prepared, checked.as_deref(), rows);
    let mut reply = on_view(replica, call.plan.rows, read).await?;
    ops::complete(call.body, &mut reply, replica, call.principal.as_deref()).await?;
    Ok(reply)
}

/// The result of [`read_recorded`].
pub(crate) struct Recorded {
    pub(crate) outcome: Result<Reply>,
    pub(crate) footprint: Footprint,
    /// The unsent writes that have not met their row.
    pub(crate) unapplied: Vec<Arc<UnsentWrites>>,
}

/// Like [`read_live`], but does not complete the reply. Returns it or the refusal, with the directories and the
/// `bytes` of the files that it rests on. The rows show the `unsent` writes.
pub(crate) async fn read_recorded(
    replica: &Replica,
    call: &Call<'_>,
    prepared: Box<Body>,
    bytes: Range<u64>,
    unsent: Vec<Arc<UnsentWrites>>,
) -> Result<Recorded> {
    let (principal, mut lists_keys) = (call.principal.clone(), false);
    ops::targets(&prepared, &mut |target| {
        lists_keys |= matches!(target, Target::Key(..))
    });
    let read = move |rows: &View<'_>| {
        let rows = WithUnsent::new(rows, &unsent);
        let recorder = Recorder::new(&rows, !lists_keys);
        let (mut outcome, bytes) = match read_checked(&prepared, principal.as_deref(), &recorder) {
            Err(fault) if !fault.is_refusal() => return Err(fault),
            Err(refusal) => (Err(refusal), &NO_BYTES),
            reply => (reply, &bytes),
        };
        if let Some(reply) = outcome.as_mut().ok().filter(|_| !unsent.is_empty()) {
            special::mark_unsent(reply);
        }
        Ok(Recorded {
            outcome,
            footprint: recorder.into_footprint(bytes),
            unapplied: rows.unapplied(),
        })
    };
    on_view(replica, call.plan.rows, read).await
}

pub(crate) fn read_checked(
    body: &Body,
    principal: Option<&Principal>,
    rows: &dyn Rows,
) -> Result<Reply> {
    let Some(principal) = principal else {
        return ops::read(body, &Visible::new(rows, None));
    };
    let rows = Remembered::new(rows);
    let filter = ops::check_rights(principal, body, &rows)?;
    ops::read(body, &Visible::new(&rows, Some((principal, filter))))
}

pub(crate) async fn on_view<T: Send + 'static>(
    replica: &Replica,
    bound: RowBound,
    read: impl Fn(&View<'_>) -> Result<T> + Send + 'static,
) -> Result<T> {
    match bound {
        RowBound::Few => replica.read_cached(read).await,
        RowBound::Limited => replica.scan(move |store| read(&store.view())).await,
        _ => replica.read(move |store| read(&store.view())).await,
    }
}

/// Like [`read_live`], from a snapshot.
pub(crate) async fn read_snapshot(
    replica: &Replica,
    call: &Call<'_>,
    snapshot: SnapshotTarget,
) -> Result<Reply> {
    let mut reply = read_checkpoint(call, snapshot, replica).await?;
    ops::complete(call.body, &mut reply, replica, call.principal.as_deref()).await?;
    Ok(reply)
}

/// The snapshot that a request reads.
pub(crate) enum SnapshotTarget {
    /// The `.snapshot` directory itself.
    List,
    /// Bucket id and snapshot index.
    Ids(u64, u64),
    /// Volume, bucket and snapshot name.
    Names(String, String, String),
}

/// Returns the snapshot that the request reads, or `None` for the live namespace.
pub(crate) fn snapshot_of(body: &Body, targets: &RequestTargets) -> Option<SnapshotTarget> {
    if let Some(dir) = targets.snapshot {
        return Some(match dir.snapshot {
            snapshots::LIST => SnapshotTarget::List,
            index => SnapshotTarget::Ids(dir.bucket_id, index),
        });
    }
    let mut snapshot = None;
    ops::targets(body, &mut |target| {
        if let Target::Key(volume, bucket, key) = target
            && let Some((name, _)) = split(key)
        {
            snapshot = Some(SnapshotTarget::Names(
                volume.into(),
                bucket.into(),
                name.into(),
            ));
        }
    });
    snapshot
}

/// Serves a read from a snapshot, without block locations.
async fn read_checkpoint(
    call: &Call<'_>,
    snapshot: SnapshotTarget,
    replica: &Replica,
) -> Result<Reply> {
    let (mut original, state) = (call.body.clone(), replica.state.clone());
    let principal = call.principal.clone();
    let query = move |store: &Store| -> Result<Reply> {
        let live = store.view();
        let check = |rows: &dyn Rows| {
            principal
                .as_ref()
                .map(|principal| ops::check_rights(principal, &original, rows))
                .transpose()
        };
        let row = match snapshot {
            SnapshotTarget::List => {
                return check(&live).and_then(|_| special::read_snapshot_dir(&original, &live));
            }
            SnapshotTarget::Ids(bucket, index) => snapshots::at(&live, BucketId(bucket), index)?,
            SnapshotTarget::Names(volume, bucket, name) => {
                snapshots::find(&live, &volume, &bucket, &name)?
            }
        };
        let checkpoint = state.checkpoints.open(&row, &live)?;
        // The snapshot's own bucket: a link may have pointed elsewhere at that time.
        let names = (&*row.volume, &*row.bucket);
        let filter = check(&AsOf {
            snapshot: &checkpoint,
            live: &live,
        })?;
        ops::read_snapshot(
            &mut original,
            names,
            &Visible::new(&checkpoint, principal.as_deref().zip(filter)),
        )
    };
    match call.plan.rows {
        RowBound::Limited => replica.scan(query).await,
        _ => replica.read(query).await,
    }
}

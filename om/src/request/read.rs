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
use crate::ops;
use crate::ops::operation::{Operation, ReadOperation, RowBound, check_rights};
use crate::replica::Replica;
use crate::request::targets::RequestTargets;
use crate::request::targets::recorder::Recorder;
use crate::request::targets::unsent::WithUnsent;
use crate::state::principal::Principal;
use crate::state::snapshots;
use crate::state::snapshots::reads::split;
use crate::state::target::Target;
use crate::store::rows::Rows;
use crate::store::{Store, View};

/// Serves a read from the live tables, if `principal` may make it. The caller has passed a read barrier.
pub(crate) async fn read_live(
    replica: &Replica,
    body: &Body,
    prepared: Box<Body>,
    principal: Option<Arc<Principal>>,
) -> Result<Reply> {
    let checked = principal.clone();
    let read = move |rows: &View<'_>| read_checked(&prepared, checked.as_deref(), rows);
    let mut reply = on_view(replica, body.row_bound(), read).await?;
    body.complete(&mut reply, replica, principal.as_deref())
        .await?;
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
    prepared: Box<Body>,
    principal: Option<Arc<Principal>>,
    bytes: Range<u64>,
    unsent: Vec<Arc<UnsentWrites>>,
) -> Result<Recorded> {
    let (bound, mut lists_keys) = (prepared.row_bound(), false);
    prepared.targets(&mut |target| lists_keys |= matches!(target, Target::Key(..)));
    let read = move |rows: &View<'_>| {
        let rows = WithUnsent::new(rows, &unsent);
        let recorder = Recorder::new(&rows, !lists_keys);
        let (mut outcome, bytes) = match read_checked(&prepared, principal.as_deref(), &recorder) {
            Err(fault) if !fault.is_refusal() => return Err(fault),
            Err(refusal) => (Err(refusal), &NO_BYTES),
            reply => (reply, &bytes),
        };
        if let Some(reply) = outcome.as_mut().ok().filter(|_| !unsent.is_empty()) {
            prepared.mark_unsent(reply);
        }
        Ok(Recorded {
            outcome,
            footprint: recorder.into_footprint(bytes),
            unapplied: rows.unapplied(),
        })
    };
    on_view(replica, bound, read).await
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
    let filter = check_rights(principal, body, &rows)?;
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
    body: &Body,
    snapshot: SnapshotTarget,
    principal: Option<Arc<Principal>>,
) -> Result<Reply> {
    let mut reply = read_checkpoint(body, snapshot, replica, principal.clone()).await?;
    body.complete(&mut reply, replica, principal.as_deref())
        .await?;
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
    body.targets(&mut |target| {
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
    body: &Body,
    snapshot: SnapshotTarget,
    replica: &Replica,
    principal: Option<Arc<Principal>>,
) -> Result<Reply> {
    let (mut original, state) = (body.clone(), replica.state.clone());
    let query = move |store: &Store| -> Result<Reply> {
        let live = store.view();
        let check = |rows: &dyn Rows| {
            principal
                .as_ref()
                .map(|principal| check_rights(principal, &original, rows))
                .transpose()
        };
        let row = match snapshot {
            SnapshotTarget::List => {
                return check(&live).and_then(|_| original.read_snapshot_dir(&live));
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
        original.read_snapshot(
            names,
            &Visible::new(&checkpoint, principal.as_deref().zip(filter)),
        )
    };
    match body.row_bound() {
        RowBound::Limited => replica.scan(query).await,
        _ => replica.read(query).await,
    }
}

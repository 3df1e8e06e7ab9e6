//! The snapshots of a workload, with the content that each must keep.

use ozone_client::Client;
use ozone_client::objects::{BucketName, NewSnapshot};

use super::excuse;
use super::register::Register;
use crate::admin::VOLUME;
use crate::plan::Plan;
use crate::{kernel, trace};

/// A further snapshot displaces one, which frees its blocks.
const MAX_KEPT: usize = 2;

pub(super) struct Snapshot {
    name: String,
    pub(super) registers: Vec<Register>,
}

impl Snapshot {
    /// Returns the name under which the snapshot shows `key`.
    pub(super) fn key(&self, key: &str) -> String {
        format!(".snapshot/{}/{key}", self.name)
    }
}

/// Adds a snapshot of `bucket` to `kept`, or deletes one. The caller must be the only writer of `live`.
pub(super) async fn rotate(
    plan: &Plan,
    client: &Client,
    bucket: &str,
    live: &[Register],
    kept: &mut Vec<Snapshot>,
) {
    let (objects, bucket) = (
        client.objects(),
        BucketName {
            volume: VOLUME,
            bucket,
        },
    );
    if kept.len() == MAX_KEPT {
        let name = kept.remove(kernel::below(MAX_KEPT as u64) as usize).name;
        if excuse(plan, objects.delete_snapshot(bucket, &name).await).is_some() {
            trace::event("deleted snapshot", name);
        }
        return;
    }
    let name = format!("snap{:x}", kernel::below(u64::MAX));
    let new = NewSnapshot {
        name: &name,
        no_flush: false,
    };
    if excuse(plan, objects.create_snapshot(bucket, new).await).is_some() {
        trace::event("snapshot", &name);
        let registers = live.iter().map(Register::frozen).collect();
        kept.push(Snapshot { name, registers });
    }
}

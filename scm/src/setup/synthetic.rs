//! Fills the database of a stopped SCM with containers, for measurements with simulated datanodes.

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::Context;
use anyhow::ensure;
use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_common::rng::{Rng, SeededRng};
use ozone_config::Config;
use ozone_kv::{Batch, Db, DbOptions};
use ozone_model::{DiskClass, Redundancy};
use ozone_placement::{Datanode, Location, Map};
use ozone_proto::scm::{ContainerReplica, StorageReport};

use crate::config::members::Members;
use crate::config::settings::Settings;
use crate::config::storage_dirs::Layout;
use crate::container::{Container, LifeCycleState};
use crate::pipeline::create::Candidates;
use crate::pipeline::rotation::rotate;
use crate::pipeline::{Pipeline, id};
use crate::state::model::Change;
use crate::state::ops::sequence;
use crate::state::rows::{ROW_VERSION, SequenceRow};
use crate::state::tables;

const BATCH_ROWS: u64 = 10_000;

/// Adds the closed containers 1 to `closed`, with the sizes in `like`, as the open three-way pipelines and their
/// rotations would have placed them. Then adds an open container to each of those pipelines. `placed` gets them all.
/// Fails if SCM has ever created a container. Blocking.
pub fn add_synthetic_containers(
    config: &Config,
    closed: u64,
    like: &ContainerReplica,
    mut placed: impl FnMut(ContainerId, PipelineId, &[DatanodeId]),
) -> anyhow::Result<()> {
    let period = Settings::from_config(config)?.rotation_containers;
    let layout = Layout::new(config, &Members::find(config)?)?;
    let db = Db::open(&layout.db, tables::ALL, DbOptions::without_wal())?;
    let model = tables::load(&db)?;
    ensure!(
        model.last_of(sequence::CONTAINER_ID) == 0,
        "SCM has containers"
    );
    let mut open: Vec<_> = model.pipelines().cloned().collect();
    open.retain(|it| it.is_open() && it.replication == Redundancy::THREE);
    ensure!(!open.is_empty(), "no three-way pipeline is open");
    let disks = [StorageReport {
        capacity: 1 << 40,
        remaining: 1 << 40,
        ..StorageReport::default()
    }];
    let equal = model.datanodes().map(|it| Datanode {
        id: it.id,
        location: Location::of(&it.details, ""),
        disks: &disks,
    });
    let map = Arc::new(Map::new(equal.collect()));
    let all = model.datanodes().map(|it| it.id).collect();
    let candidates = Candidates::new(&map, DiskClass::Disk, all, HashSet::new(), |_| false);
    let (rng, mut rotated, mut batch) = (SeededRng::new(1), open.clone(), Batch::new());
    let last = closed + open.len() as u64;
    for n in 1..=last {
        let (pipeline, state) = match n.checked_sub(closed + 1) {
            Some(index) => (&open[index as usize], LifeCycleState::Open),
            None => (
                &rotated[rng.below(rotated.len() as u64) as usize],
                LifeCycleState::Closed,
            ),
        };
        let if_closed = |value: u64| if n <= closed { value } else { 0 };
        let container = Container {
            id: ContainerId(n),
            state,
            pipeline: pipeline.id,
            replication: pipeline.replication,
            owner: "om".to_owned(),
            used_bytes: if_closed(like.used_bytes),
            blocks: if_closed(like.block_count),
            sequence_id: if_closed(like.bcsid),
            changed_ms: pipeline.changed_ms,
            members: pipeline.members.clone(),
            copies: Vec::new(),
            condemned: Vec::new(),
            emptied: false,
        };
        placed(container.id, pipeline.id, &pipeline.members);
        tables::write(&mut batch, &Change::Container(container));
        if n.is_multiple_of(BATCH_ROWS) {
            db.write(&std::mem::take(&mut batch), false)?;
        }
        if n.is_multiple_of(period) {
            for (old, new) in rotate(&rotated, &candidates, &rng).into_iter().flatten() {
                let slot = rotated
                    .iter_mut()
                    .find(|it| it.id == old)
                    .context("an unknown pipeline has rotated")?;
                let slot: &mut Pipeline = Arc::make_mut(slot);
                (slot.id, slot.members) = (id::generate(&rng, new.policy), new.members);
            }
        }
    }
    let counter = SequenceRow {
        version: ROW_VERSION,
        last,
    };
    tables::write(
        &mut batch,
        &Change::Sequence(sequence::CONTAINER_ID.to_owned(), counter),
    );
    db.write(&batch, false)?;
    Ok(db.flush()?)
}

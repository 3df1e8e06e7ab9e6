//! ReconstructUnit: decodes a lost or damaged unit on this datanode. Idempotent.

use ozone_proto::scm::{ReconstructUnit, UnitSource};

use crate::error::OpResult;
use crate::peer::{PEER_PORT, address};
use crate::replication::{Reconstructor, Source, Target};
use crate::unit::Unit;

pub(super) async fn run(reconstructor: &Reconstructor, command: ReconstructUnit) -> OpResult<()> {
    let unit = |index| Unit::parse(command.scheme.as_ref(), index);
    let source = |source: UnitSource| {
        Ok(Source {
            address: address(&source.datanode.unwrap_or_default(), PEER_PORT)?,
            unit: unit(source.replica_index)?,
            is_damaged: source.damaged,
        })
    };
    let sources = command
        .sources
        .into_iter()
        .map(source)
        .collect::<OpResult<_>>()?;
    let target = Target {
        container: command.container_id,
        pipeline: command.pipeline_id,
        unit: unit(command.replica_index)?,
    };
    reconstructor.reconstruct(target, sources).await
}

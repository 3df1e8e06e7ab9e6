//! Conversions between pipelines and their protobuf messages.

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_proto::hdds::{self, DatanodeDetailsProto};

use super::Pipeline;

/// Splits a UUID into the two signed halves of Java's `UUID`.
pub(crate) fn uuid_halves(id: uuid::Uuid) -> hdds::Uuid {
    let (high, low) = id.as_u64_pair();
    hdds::Uuid {
        most_sig_bits: high.cast_signed(),
        least_sig_bits: low.cast_signed(),
    }
}

/// Encodes a pipeline id in both its text and its 128-bit form.
pub(crate) fn pipeline_id(id: PipelineId) -> hdds::PipelineId {
    hdds::PipelineId {
        id: Some(id.to_string()),
        uuid128: Some(uuid_halves(id.uuid())),
    }
}

/// Parses a pipeline id from either form.
pub(crate) fn parse_pipeline_id(id: &hdds::PipelineId) -> Option<PipelineId> {
    id.text().parse().ok()
}

/// Encodes a pipeline with its members' details, in member order. Omits members without details.
pub(crate) fn to_proto(
    pipeline: &Pipeline,
    leader: Option<DatanodeId>,
    details: impl Fn(DatanodeId) -> Option<DatanodeDetailsProto>,
) -> hdds::Pipeline {
    let numbered = pipeline.members.iter().zip(1..);
    let (members, units): (Vec<_>, Vec<u32>) = numbered
        .filter_map(|(id, unit)| Some((details(*id)?, unit)))
        .unzip();
    hdds::Pipeline {
        member_orders: (0..).take(members.len()).collect(),
        members,
        healthy: None,
        staged_for: None,
        absent_holders: None,
        state: Some(pipeline.state as i32),
        r#type: Some(pipeline.replication.kind() as i32),
        factor: Some(pipeline.replication.factor() as i32),
        id: pipeline_id(pipeline.id),
        leader_id: leader.map(|id| id.to_string()),
        creation_time_stamp: Some(pipeline.changed_ms),
        suggested_leader_id: pipeline.suggested_leader.map(|id| uuid_halves(id.uuid())),
        member_replica_indexes: if pipeline.is_striped() {
            units
        } else {
            Vec::new()
        },
        ec_replication_config: pipeline.replication.ec_config(),
        leader_id128: leader.map(|id| uuid_halves(id.uuid())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_in_both_forms() {
        let id: PipelineId = "f0000000-0000-0001-8000-000000000002".parse().unwrap();
        let full = pipeline_id(id);
        assert_eq!(parse_pipeline_id(&full), Some(id));
        let halves = hdds::PipelineId { id: None, ..full };
        assert_eq!(parse_pipeline_id(&halves), Some(id));
        let text = hdds::PipelineId {
            id: Some("x".to_owned()),
            uuid128: None,
        };
        assert_eq!(parse_pipeline_id(&text), None);
    }
}

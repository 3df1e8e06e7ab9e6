//! Ids and datanodes for unit tests.

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_proto::hdds::DatanodeDetailsProto;
use uuid::Uuid;

pub(crate) fn pipeline_id(n: u128) -> PipelineId {
    PipelineId(Uuid::from_u128(n))
}

pub(crate) fn node_id(n: u128) -> DatanodeId {
    DatanodeId(Uuid::from_u128(n))
}

pub(crate) fn details(n: u128) -> DatanodeDetailsProto {
    DatanodeDetailsProto {
        uuid: Some(node_id(n).to_string()),
        ip_address: "127.0.0.1".to_owned(),
        host_name: format!("dn{n}"),
        ..DatanodeDetailsProto::default()
    }
}

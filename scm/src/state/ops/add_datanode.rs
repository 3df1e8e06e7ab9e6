//! Stores a new or changed datanode registration.

use ozone_proto::hdds::DatanodeDetailsProto;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{Datanode, datanode_id};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AddDatanode {
    #[prost(message, optional, tag = "1")]
    pub(crate) details: Option<DatanodeDetailsProto>,
    #[prost(uint32, tag = "2")]
    pub(crate) layout_version: u32,
    #[prost(uint64, tag = "3")]
    pub(crate) at_ms: u64,
}

impl AddDatanode {
    fn datanode(&self) -> Option<Datanode> {
        let details = self.details.clone()?;
        Some(Datanode {
            id: datanode_id(&details)?,
            details,
            layout_version: self.layout_version,
            registered_ms: self.at_ms,
            absence: None,
        })
    }
}

impl Op for AddDatanode {
    fn name(&self) -> &'static str {
        "AddDatanode"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        self.datanode()
            .map(|_| ())
            .ok_or(Refusal::Malformed("a datanode needs details with a uuid"))
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.extend(self.datanode().map(|new| {
            let absence = view.model.datanode(new.id).and_then(|old| old.absence);
            Change::Datanode(Datanode { absence, ..new })
        }));
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Fixture, add_datanode, node_id};
    use super::*;

    #[test]
    fn the_latest_details_are_kept() {
        let mut fixture = Fixture::with_datanodes(1);
        let mut op = add_datanode(1);
        op.details.as_mut().unwrap().host_name = "moved".to_owned();
        fixture.run(&op).unwrap();
        let stored = fixture.model.datanode(node_id(1)).unwrap();
        assert_eq!(stored.details.host_name, "moved");
        assert_eq!(fixture.model.datanodes().count(), 1);
    }

    #[test]
    fn a_datanode_without_an_id_is_refused() {
        let mut op = add_datanode(1);
        op.details.as_mut().unwrap().uuid = None;
        assert!(matches!(
            Fixture::default().run(&op),
            Err(Refusal::Malformed(_))
        ));
    }
}

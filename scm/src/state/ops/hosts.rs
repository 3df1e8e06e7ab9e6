//! Changes the record of a host. Idempotent.

use super::{Op, Outcome, Refusal};
use crate::node::{Absence, OperationalState};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{Datanode, ROW_VERSION, uuid_from};

pub(crate) const MAX_HOSTS: usize = 10_000;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HostRecord {
    #[prost(string, repeated, tag = "1")]
    pub(crate) services: Vec<String>,
    #[prost(bool, tag = "2")]
    pub(crate) removing: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SetHost {
    #[prost(string, tag = "1")]
    pub(crate) address: String,
    /// Is added to the record. `None` drops the record, or only `dropped_service`.
    #[prost(message, optional, tag = "2")]
    pub(crate) added: Option<HostRecord>,
    /// The datanodes that leave with the host.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(crate) removed_datanodes: Vec<Vec<u8>>,
    #[prost(string, optional, tag = "4")]
    pub(crate) dropped_service: Option<String>,
}

impl Op for SetHost {
    fn name(&self) -> &'static str {
        "SetHost"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let hosts = &view.model.services().hosts;
        if self.added.is_some() && hosts.len() >= MAX_HOSTS && !hosts.contains_key(&self.address) {
            return Err(Refusal::bad_state(
                "the list of",
                "hosts",
                "full: remove a host",
            ));
        }
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let mut row = view.model.services().clone();
        row.version = ROW_VERSION;
        if let Some(added) = &self.added {
            let record = row.hosts.entry(self.address.clone()).or_default();
            record.removing |= added.removing;
            record.services.extend_from_slice(&added.services);
            record.services.sort();
            record.services.dedup();
        } else if let Some(service) = &self.dropped_service {
            if let Some(record) = row.hosts.get_mut(&self.address) {
                record.services.retain(|it| it != service);
            }
            row.hosts
                .retain(|_, it| it.removing || !it.services.is_empty());
        } else {
            row.hosts.remove(&self.address);
        }
        out.push(Change::Services(row));
        let ids = self.removed_datanodes.iter();
        for node in ids.filter_map(|id| view.model.datanode(uuid_from(id)?)) {
            out.push(Change::Datanode(Datanode {
                absence: Some(Absence {
                    state: OperationalState::Decommissioned.into(),
                    since_ms: node.absence.map_or(0, |it| it.since_ms),
                    until_ms: None,
                    removed: true,
                }),
                ..node.as_ref().clone()
            }));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Fixture, add_datanode, node_id};
    use super::*;
    use crate::state::rows::uuid_bytes;

    #[test]
    fn a_host_collects_its_services_and_leaves_with_its_datanode() {
        let mut fixture = Fixture::with_datanodes(1);
        let mut set = SetHost {
            address: "a".to_owned(),
            ..SetHost::default()
        };
        for (service, removing) in [("s3g", false), ("om", true), ("s3g", false)] {
            let services = vec![service.to_owned()];
            set.added = Some(HostRecord { services, removing });
            fixture.run(&set).unwrap();
        }
        let record = &fixture.model.services().hosts["a"];
        assert_eq!(record.services, ["om", "s3g"]);
        assert!(record.removing);

        set.added = None;
        set.dropped_service = Some("s3g".to_owned());
        fixture.run(&set).unwrap();
        assert_eq!(fixture.model.services().hosts["a"].services, ["om"]);

        set.dropped_service = None;
        set.removed_datanodes = vec![uuid_bytes(node_id(1))];
        fixture.run(&set).unwrap();
        fixture.run(&add_datanode(1)).unwrap();
        assert!(fixture.model.services().hosts.is_empty());
        assert!(
            fixture
                .model
                .datanode(node_id(1))
                .unwrap()
                .absence
                .unwrap()
                .removed
        );
    }
}

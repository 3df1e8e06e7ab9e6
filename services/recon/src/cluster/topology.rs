//! The zones, racks and machines of a cluster, by the same code that SCM places data with.

use ozone_model::DiskClass;
use ozone_placement::{Level, Location, Map, Node, Rules};
use ozone_proto::hdds::NodeOperationalState::{Decommissioned, Decommissioning};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Datanode, Member, Observation};

/// A zone, a rack or a machine. Sizes are bytes of disks.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Domain {
    /// `zone`, `rack` or `machine`.
    pub level: String,
    pub name: String,
    /// The number of listed domains above it.
    pub depth: usize,
    pub datanodes: usize,
    pub used: u64,
    pub free: u64,
    /// The parts of both on SSDs.
    pub ssd_used: u64,
    pub ssd_free: u64,
}

impl Datanode<'_> {
    pub(crate) fn location(self) -> Option<Location> {
        Some(Location::of(self.0.datanode.as_ref()?, &self.0.machine))
    }
}

impl Observation {
    /// Returns the map of the datanodes that are neither dead nor leaving.
    pub(crate) fn map(&self) -> &Map {
        self.scms.map.get_or_init(|| self.build_map())
    }

    fn build_map(&self) -> Map {
        let staying = self
            .datanodes()
            .filter(|it| !it.is_dead() && ![Decommissioning, Decommissioned].contains(&it.state()));
        let datanodes = staying.filter_map(|node| {
            Some(ozone_placement::Datanode {
                id: node.uuid().parse().ok()?,
                location: node.location()?,
                disks: &node.0.storage,
            })
        });
        let of_scm = self.scm().map(|it| Rules::from_wire(&it.placement_limits));
        Map::after(of_scm.unwrap_or_default(), datanodes.collect())
    }

    /// Returns each domain, followed by those in it. Zones and racks are left out if there is only one.
    pub fn topology(&self) -> Vec<Domain> {
        let map = self.map();
        let levels = Level::ALL
            .into_iter()
            .filter(|it| *it == Level::Machine || map.domains(*it).len() > 1);
        let mut domains = Vec::new();
        for (depth, level) in levels.enumerate() {
            domains.extend(
                map.domains(level)
                    .map(|nodes| ((&nodes[0].location, depth), domain(level, depth, nodes))),
            );
        }
        domains.sort_by_key(|it| it.0);
        domains.into_iter().map(|it| it.1).collect()
    }

    /// Returns where an OM or SCM runs. One that states no rack, or does not answer, is in that of the datanode beside it.
    pub(crate) fn location_of(&self, member: &Member) -> Option<Location> {
        let host = member
            .address
            .rsplit_once(':')
            .map_or(&*member.address, |it| it.0)
            .trim_matches(['[', ']']);
        let report = member
            .report
            .as_ref()
            .ok()
            .filter(|it| !it.machine.is_empty());
        let beside = |is_beside: &dyn Fn(Datanode<'_>) -> bool| {
            self.datanodes().find(|it| is_beside(*it))?.location()
        };
        let is_at_host = |it: Datanode<'_>| {
            it.0.datanode
                .as_ref()
                .is_some_and(|it| [&it.host_name, &it.ip_address].iter().any(|it| *it == host))
        };
        match report {
            Some(report) if !report.rack.is_empty() => {
                Some(Location::new(&report.rack, &report.machine, host))
            }
            Some(report) => beside(&is_at_host)
                .or_else(|| beside(&|it| it.0.machine == report.machine))
                .or_else(|| Some(Location::new("", &report.machine, host))),
            None => beside(&is_at_host),
        }
    }
}

fn domain(level: Level, depth: usize, nodes: &[Node]) -> Domain {
    let [all, ssd] = [None, Some(DiskClass::Ssd)].map(|class| Node::total(nodes, class));
    Domain {
        level: level.to_string(),
        name: ozone_common::terminal::printable(nodes[0].location.name(level)),
        depth,
        datanodes: nodes.len(),
        used: all.used,
        free: all.remaining,
        ssd_used: ssd.used,
        ssd_free: ssd.remaining,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ozone_model::Redundancy;
    use ozone_proto::hdds::DatanodeDetailsProto;
    use ozone_proto::scm::{DatanodeUsage, ScmReport, StatusResponse, StorageReport};

    use super::*;

    /// Returns the rules for three datanodes that have 500 bytes each, and one of `size` in a second zone.
    fn rules(size: u64, placement_limits: Vec<u32>) -> Rules {
        let old = ("/a/1", 900, 500);
        let hosts = [old, old, old, ("/b/1", size, 0)].into_iter().enumerate();
        let datanodes = hosts.map(|(n, (rack, capacity, used))| DatanodeUsage {
            datanode: Some(DatanodeDetailsProto {
                uuid: Some(format!("00000000-0000-0000-0000-00000000000{n}")),
                host_name: n.to_string(),
                network_location: Some(rack.to_owned()),
                ..DatanodeDetailsProto::default()
            }),
            storage: vec![StorageReport {
                capacity,
                used,
                remaining: capacity - used,
                ..StorageReport::default()
            }],
            ..DatanodeUsage::default()
        });
        let mut seen = Observation::default();
        Arc::make_mut(&mut seen.scms).leader = Some(ScmReport {
            status: Some(StatusResponse {
                datanodes: datanodes.collect(),
                ..StatusResponse::default()
            }),
            placement_limits,
            ..ScmReport::default()
        });
        seen.map().rules()
    }

    #[test]
    fn a_new_limit_needs_the_same_margin_as_in_scm() {
        let loose = rules(100, Vec::new());
        assert_eq!(Rules::from_wire(&loose.to_wire()), loose);
        let limit = |of_scm| rules(520, of_scm).of(Redundancy::THREE).limit(Level::Zone);
        assert_eq!([Vec::new(), loose.to_wire()].map(limit), [2, 3]);
    }
}

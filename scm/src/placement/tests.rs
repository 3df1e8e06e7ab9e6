#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use ozone_model::Redundancy;
use ozone_placement::{Datanode, Level, Location, Map};
use ozone_proto::scm::StorageReport;

use super::*;
use crate::node::{Health, OperationalState};
use crate::testing::node_id;

/// Returns datanodes from 1 on, each with its rack, its used bytes and its free bytes.
pub(crate) fn map_of(nodes: &[(String, u64, u64)]) -> Arc<Map> {
    let disks = Vec::from_iter(nodes.iter().map(|&(_, used, remaining)| StorageReport {
        capacity: used + remaining,
        used,
        remaining,
        ..StorageReport::default()
    }));
    let datanodes = nodes
        .iter()
        .zip(disks.chunks(1))
        .zip(1..)
        .map(|((node, disks), n)| Datanode {
            id: node_id(n),
            location: Location::new(&node.0, "", &n.to_string()),
            disks,
        });
    Arc::new(Map::new(datanodes.collect()))
}

/// Returns equal datanodes, each in the rack of its letter. Capital letters are in a second zone.
pub(crate) fn in_racks(letters: &str) -> Arc<Map> {
    let node = |letter: char| (format!("/{}/{letter}", letter.is_uppercase()), 0, 900);
    map_of(&Vec::from_iter(letters.chars().map(node)))
}

pub(crate) fn views(map: &Map) -> Vec<NodeView> {
    let mut views = Vec::from_iter(map.nodes().iter().map(|it| NodeView {
        id: it.id,
        health: Health::Healthy,
        registered: true,
        remaining: 900,
        state: OperationalState::InService,
        place: it.place,
        has_room: [true, false],
    }));
    views.sort_by_key(|it| it.id);
    views
}

#[test]
fn corrected_containers_lose_as_little_with_a_domain_as_the_map_allows() {
    for (racks, redundancy, level, expected) in [
        ("aaaa", "THREE", Level::Rack, 3),
        ("aaab", "THREE", Level::Rack, 2),
        ("aaabbbccc", "THREE", Level::Rack, 1),
        ("abcDEF", "THREE", Level::Zone, 2),
        ("aaaaabbc", "rs-3-2-1024k", Level::Rack, 2),
        ("aaaaabbb", "rs-3-2-1024k", Level::Rack, 3),
        ("aaaaab", "rs-3-2-1024k", Level::Rack, 4),
        ("aaaaabbbbccc", "rs-6-3-1024k", Level::Rack, 3),
        ("aaaaaabbbbbbccccdd", "rs-10-4-1024k", Level::Rack, 4),
    ] {
        let (map, redundancy) = (in_racks(racks), redundancy.parse::<Redundancy>().unwrap());
        let (nodes, rule) = (views(&map), map.rules().of(redundancy));
        let placement = Placement::new(&nodes, rule);
        let mut holders = Vec::from_iter(nodes[..redundancy.nodes()].iter().map(|it| it.id));
        while let Some((source, target)) = placement.correction(&holders, nodes.iter(), |_| ()) {
            holders.retain(|it| *it != source);
            let [from, to] = [source, target].map(|it| placement.place(it));
            assert!(!rule.allows_move(&placement.places(&holders, None), to, from));
            holders.push(target);
        }
        let places = placement.places(&holders, None);
        let lost = places.iter().map(|it| it.neighbours(&places, level));
        assert_eq!(lost.max(), Some(expected), "{racks}");
        assert_eq!(placement.misplaced(&holders), None, "{racks}");
    }
}

#[test]
fn a_rack_that_is_down_makes_no_container_misplaced() {
    let (map, holders) = (in_racks("aaab"), [1, 2, 3].map(node_id));
    let (mut nodes, rule) = (views(&map), map.rules().of(Redundancy::THREE));
    assert!(Placement::new(&nodes, rule).misplaced(&holders).is_some());
    nodes[3].health = Health::Stale;
    assert_eq!(Placement::new(&nodes, rule).misplaced(&holders), None);
}

#![allow(clippy::unwrap_used)]

use super::*;
use crate::node::{Health, OperationalState};
use crate::testing::node_id;

/// Returns datanodes from 1 on, each in the rack of its letter.
pub(crate) fn in_racks(letters: &str) -> Vec<NodeView> {
    let node = |(letter, n): (char, u128)| NodeView {
        id: node_id(n),
        health: Health::Healthy,
        registered: true,
        remaining: 900,
        state: OperationalState::InService,
        rack: Rack::named(&letter.to_string()),
    };
    let mut nodes: Vec<_> = letters.chars().zip(1..).map(node).collect();
    count_racks(&mut nodes);
    nodes
}

#[test]
fn new_and_corrected_containers_lose_as_little_with_a_rack_as_the_racks_allow() {
    for (racks, redundancy, expected) in [
        ("aaaa", "THREE", 3),
        ("aaab", "THREE", 2),
        ("aaaaabbc", "rs-3-2-1024k", 2),
        ("aaaaabbb", "rs-3-2-1024k", 3),
        ("aaaaab", "rs-3-2-1024k", 4),
        ("aaaaabbbbccc", "rs-6-3-1024k", 3),
        ("aaaaaabbbbbbccccdd", "rs-10-4-1024k", 4),
    ] {
        let (nodes, redundancy) = (in_racks(racks), redundancy.parse::<Redundancy>().unwrap());
        let placement = Placement::new(&nodes, redundancy);
        let ids: Vec<_> = nodes.iter().map(|node| node.id).collect();
        let mut corrected = ids[..redundancy.nodes()].to_vec();
        while let Some((source, target)) = placement.correction(&corrected, nodes.iter(), |_| ()) {
            assert!(placement.allows_move(&corrected, source, target));
            corrected = [without(&corrected, source), vec![target]].concat();
            assert!(!placement.allows_move(&corrected, target, source));
        }
        for holders in [corrected, placement.members(&ids).unwrap()] {
            let lost = holders
                .iter()
                .map(|id| placement.neighbours(&holders, *id) + 1);
            assert_eq!(lost.max(), Some(expected), "{racks}");
            assert_eq!(placement.misplaced(&holders), None, "{racks}");
        }
    }
}

#[test]
fn a_rack_that_is_down_makes_no_container_misplaced() {
    let (mut nodes, holders) = (in_racks("aaab"), [1, 2, 3].map(node_id));
    assert!(
        Placement::new(&nodes, Redundancy::THREE)
            .misplaced(&holders)
            .is_some()
    );
    nodes[3].health = Health::Dead;
    count_racks(&mut nodes);
    assert_eq!(
        Placement::new(&nodes, Redundancy::THREE).misplaced(&holders),
        None
    );
}

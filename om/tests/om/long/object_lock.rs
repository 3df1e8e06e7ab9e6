//! The long tests of [`crate::object_lock`].

use std::collections::BTreeSet;

use ozone_proto::namespace::*;

use crate::object_lock::{DAY_MS, ENDED, JUMPED, Place, Vault, attacks, verb_of};

#[test]
fn no_verb_alters_a_version_under_a_compliance_lock() {
    let (mut tried, mut harmful) = (BTreeSet::new(), BTreeSet::new());
    let places = [Place::Filesystem, Place::Current, Place::Noncurrent];
    let groups = [Vault::attacks, Vault::restore_attacks];
    for (place, group) in places
        .into_iter()
        .flat_map(|place| groups.map(|group| (place, group)))
    {
        let mut vault = Vault::new(place);
        let attacks = group(&mut vault);
        let intact = vault.after(None, JUMPED);
        assert!(intact.is_some());
        for attack in &attacks {
            for now in [
                JUMPED,
                Moment {
                    wall_ms: DAY_MS,
                    ..ENDED
                },
            ] {
                assert_eq!(
                    vault.after(Some(attack), now),
                    intact,
                    "{place:?}: {attack:?}"
                );
            }
            tried.insert(verb_of(attack));
            harmful.extend((vault.after(Some(attack), ENDED) != intact).then(|| verb_of(attack)));
        }
        for attack in attacks {
            vault.om.log(vault.request(attack.clone(), JUMPED)).unwrap();
            vault.om.purge();
            assert_eq!(
                vault.after(None, JUMPED),
                intact,
                "{place:?}, in sequence: {attack:?}"
            );
        }
    }
    // After the retention, the same requests succeed.
    assert_eq!(Vec::from_iter(harmful).join(" "), attacks::HARMFUL);
    let registry = include_str!("../../../src/ops/mod.rs");
    for section in ["    write {\n", "    leader {\n"] {
        let lines = registry.split_once(section).unwrap().1.lines();
        for (verb, _) in lines.map_while(|line| line.trim().split_once(" => ")) {
            let is_exempt = attacks::EXEMPT
                .iter()
                .flat_map(|it| it.split(' '))
                .any(|it| it == verb);
            assert!(
                tried.contains(verb) != is_exempt,
                "add {verb} to either the attacks or the exempt verbs"
            );
        }
    }
}

//! The long tests of [`crate::extreme_numbers`].

use ozone_kv::Keys;
use ozone_om::replica::state::OmState;
use ozone_om::tables;
use ozone_raft::StateMachine;

use crate::fixture::fixture;

use crate::extreme_numbers::{accept_refusal, check, failure_of, hostile};

#[test]
fn no_number_in_a_write_crashes_the_om() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = fixture(dir.path());
    for body in [
        fixture.file_writes(),
        fixture.key_writes(),
        fixture.block_writes(),
    ]
    .concat()
    {
        let plain = fixture.request(body);
        let outcome = fixture.try_change(&plain);
        assert!(outcome.is_ok(), "{outcome:?}: {plain:?}");
    }
    let changes = fixture.changes();
    for body in &changes {
        let plain = fixture.request(body.clone());
        let tried = hostile(&plain);
        assert!(tried.len() > 5, "{plain:?}");
        let each = tried.into_iter().filter_map(|request| {
            let fault = failure_of(|| accept_refusal(fixture.try_change(&request)))?;
            Some((request, fault))
        });
        check(&each.collect::<Vec<_>>());
    }
    // Now apply the requests in sequence, so that their effects accumulate.
    for body in &changes {
        for request in hostile(&fixture.request(body.clone())) {
            let fault = failure_of(|| {
                let applied = fixture.om.log(request.clone());
                applied.map(drop).map_err(|fault| fault.to_string())
            });
            check(
                &fault
                    .map(|fault| (request, fault))
                    .into_iter()
                    .collect::<Vec<_>>(),
            );
        }
    }
    fixture.om.purge();
    fixture.om.state.flush().unwrap();
    let log = std::mem::take(&mut fixture.om.log);
    drop(fixture);
    let again = OmState::open(dir.path(), 4).unwrap();
    let store = again.store().unwrap();
    assert!(tables::VOLUME.any(&store, &Keys::all()).unwrap());
    assert!(log.len() > 1000, "{} requests", log.len());
}

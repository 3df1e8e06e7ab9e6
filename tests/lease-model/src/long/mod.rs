//! The tests that `make test` leaves to `make long-test`.

use crate::{delegations, matrix, scenarios};

#[test]
fn every_rule_is_needed() {
    assert!(matrix(&scenarios::all(), 60_000));
    assert!(matrix(&delegations::scenarios::all(), 60_000));
}

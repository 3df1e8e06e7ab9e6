//! The tests that `make test` leaves to `make long-test`.

use ozone_tests::cluster::binary;

use crate::site::Site;
use crate::{CHECKS, run};

#[test]
fn a_go_client_and_two_mounts_work_after_the_installation() {
    let mut site = Site::install(&binary(), None);
    let steps = format!("old_kernel go_client sqlite:fso {CHECKS}");
    // Beside other tests, late replies cause further requests.
    let failed = run(&mut site, &steps, None);
    assert_eq!(failed, [""; 0], "these steps have failed");
}

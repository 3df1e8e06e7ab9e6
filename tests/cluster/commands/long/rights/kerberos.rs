//! The long tests of [`crate::rights::kerberos`].

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::wait::wait_for;

use crate::rights::kerberos::start;
use crate::rights::{ADMIN, OWNER};

#[test]
fn a_mount_logs_in_again_before_its_certificate_expires() {
    let mut secure = start(&[ADMIN]);
    secure.cluster.stop();
    secure.cluster.set("hdds.x509.default.duration=20s");
    secure.cluster.restart();
    let mount = secure.mount(ADMIN);
    // The third login comes after the first certificate has expired.
    wait_for(Duration::from_secs(180), || {
        match secure.audit_log().matches("LOGIN").count() {
            3.. => Ok(()),
            logins => Err(format!("{logins} logins")),
        }
    });
    secure.cluster.stop();
    secure.cluster.set("hdds.x509.default.duration=1h");
    secure.cluster.restart();
    fs::create_dir(mount.path().join("over-new-connections")).unwrap();
}

#[test]
fn a_login_at_a_stalled_kdc_ends_with_an_error_that_names_it() {
    let secure = start(&[OWNER]);
    secure.kdc().signal(Signal::SIGSTOP);
    let output = secure.command(OWNER, "sh volume list").output().unwrap();
    assert_refused(&Refused::from(&output), &["no KDC has issued a ticket"]);
    secure.kdc().signal(Signal::SIGCONT);
    secure.ok(OWNER, "sh volume list");
}

//! Logins with the tickets of a real KDC.

use std::fs;
use std::time::Duration;

use ozone_tests::ClusterOptions;
use ozone_tests::cluster::SecondMount;
use ozone_tests::kdc::Kdc;
use ozone_tests::wait::wait_for;

use super::{ADMIN, MEMBER, OTHER, OWNER, Secure, matrix};

/// Starts a cluster whose `users` have tickets.
pub(super) fn start(users: &[&str], sets: &[&str]) -> Secure {
    let kdc = Kdc::start();
    let keytab = kdc.add("scm/127.0.0.1");
    for user in users {
        kdc.add(user);
        kdc.kinit(user);
    }
    let mut options = ClusterOptions::with_fso_buckets();
    options.environment = kdc.environment("scm");
    options
        .sets
        .push("hadoop.security.authentication=kerberos".into());
    options.sets.push(format!(
        "hdds.scm.kerberos.keytab.file={}",
        keytab.display()
    ));
    options
        .sets
        .extend(sets.iter().map(|pair| (*pair).to_owned()));
    Secure::start_with(options, Some(kdc))
}

#[test]
fn tickets_give_the_same_rights_as_certificates() {
    let secure = start(&[OWNER, MEMBER, OTHER, ADMIN, "lp"], &[]);
    matrix::check_all_interfaces(&secure);
    secure.await_audit(&["SCMAudit", "LOGIN", OTHER]);
}

#[test]
fn a_login_needs_a_ticket_of_a_user_and_the_right_server() {
    let secure = start(&[OWNER, ADMIN, "job/host"], &[]);
    let kdc = secure.kdc.as_ref().unwrap();
    let refused = |user: &str, line: &str, remedy: &str| {
        let output = secure.command(user, line).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains("[KERBEROS]") && error.contains(remedy),
            "{error}"
        );
    };
    secure.ok(OWNER, "sh volume list");
    secure.ok(ADMIN, "admin safemode status");
    refused("job/host", "sh volume list", "auth_to_local");
    kdc.add("scm/elsewhere");
    refused(
        OWNER,
        "sh volume list --set hdds.scm.kerberos.principal=scm/elsewhere",
        "keytab",
    );
    kdc.kdestroy(OWNER);
    refused(OWNER, "sh volume list", "run kinit");
    refused(OWNER, "admin safemode status", "run kinit");
}

#[test]
fn a_mount_logs_in_again_before_its_certificate_expires() {
    let mut secure = start(&[ADMIN], &[]);
    let dir = tempfile::tempdir().unwrap();
    secure.cluster.stop();
    secure.cluster.set("hdds.x509.default.duration=20s");
    secure.cluster.restart();
    let line = format!(
        "mount {} {}",
        secure.cluster.om_address(),
        dir.path().display()
    );
    let mount = SecondMount::spawn(secure.command(ADMIN, &line), dir);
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

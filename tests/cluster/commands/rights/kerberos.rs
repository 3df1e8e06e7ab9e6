//! Logins with the tickets of a real KDC.

use std::path::PathBuf;

use nix::sys::signal::Signal;
use ozone_tests::kdc::Kdc;
use ozone_tests::ports::free_ports;
use ozone_tests::scms::{ALL, Scms};
use ozone_tests::{ClusterOptions, DaemonOptions};

use super::{ADMIN, Login, OWNER, Secure};

const KEYTAB: &str = "hdds.scm.kerberos.keytab.file";

/// Starts a KDC whose `users` have tickets. Returns it with the keytab of SCM.
fn realm(users: &[&str]) -> (Kdc, PathBuf) {
    let kdc = Kdc::start();
    for user in users {
        kdc.add(user);
        kdc.kinit(user);
    }
    let keytab = kdc.add("scm/127.0.0.1");
    kdc.add_to("HTTP/127.0.0.1", &keytab);
    (kdc, keytab)
}

/// Starts a cluster whose `users` have tickets.
pub(crate) fn start(users: &[&str]) -> Secure {
    let (kdc, keytab) = realm(users);
    let mut options = ClusterOptions::with_fso_buckets();
    options.environment = kdc.environment("scm");
    options
        .sets
        .push("hadoop.security.authentication=kerberos".into());
    options.sets.push(format!("{KEYTAB}={}", keytab.display()));
    // The keytab of the OM must not replace that of SCM, which is in the same process.
    let keytab = kdc.add("om/127.0.0.1");
    options.sets.push(format!(
        "ozone.om.kerberos.keytab.file={}",
        keytab.display()
    ));
    Secure::start_with(options, Login::Ticket(kdc))
}

impl Secure {
    pub(crate) fn kdc(&self) -> &Kdc {
        match &self.login {
            Login::Ticket(kdc) => kdc,
            _ => panic!("the cluster has no KDC"),
        }
    }
}

#[test]
fn a_login_needs_a_ticket_of_a_user_and_the_right_server() {
    let secure = start(&[OWNER, ADMIN, "job/host"]);
    let kdc = secure.kdc();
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
    refused(
        OWNER,
        "sh volume list --set hdds.scm.kerberos.principal=HTTP/127.0.0.1",
        "not the principal of this server (scm/_HOST)",
    );
    secure.ok(ADMIN, &format!("admin cert revoke --user {OWNER} --force"));
    refused(OWNER, "sh volume list", "revoked");
    kdc.kdestroy(OWNER);
    refused(OWNER, "sh volume list", "run kinit");
    refused(OWNER, "admin safemode status", "run kinit");
}

#[test]
fn a_login_passes_over_an_scm_that_is_stopped_or_dead() {
    let (kdc, keytab) = realm(&[ADMIN]);
    let mut cluster = Scms::three(DaemonOptions {
        properties: vec![
            ("ozone.security.enabled", "true"),
            ("hadoop.security.authentication", "kerberos"),
        ],
        ..DaemonOptions::single_replica()
    });
    cluster.environment = kdc.environment("scm");
    let site = &mut cluster.daemons;
    let join = site.dir().join("join.pem").display().to_string();
    site.set(KEYTAB, &keytab.to_string_lossy());
    for (n, port) in ALL.into_iter().zip(free_ports(3)) {
        let key = format!("ozone.scm.kerberos.address.scms.scm{n}");
        site.set(&key, &format!("127.0.0.1:{port}"));
    }
    cluster.start_primary();
    cluster.succeed(1, &["admin", "cert", "join", "--as", "scm", &join]);
    cluster
        .daemons
        .set("ozone.security.join.certificate.file", &join);
    cluster.join(2);
    cluster.join(3);
    let admin = |cluster: &Scms, line: &str| {
        let mut command = cluster.daemons.command(&["admin"]);
        command.args(line.split(' ')).envs(kdc.environment(ADMIN));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    // The quorum needs the first SCM until the third has finished joining.
    admin(&cluster, "scm transfer -n scm3");
    cluster.signal(1, Signal::SIGSTOP);
    admin(&cluster, "safemode status");
    cluster.kill9(1);
    admin(&cluster, "safemode status");
}

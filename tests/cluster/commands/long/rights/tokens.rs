//! Delegation tokens.

use std::fs;
use std::process::Command;
use std::time::Duration;

use ozone_tests::ClusterOptions;
use ozone_tests::cluster::SecondMount;
use ozone_tests::wait::wait_for;

use crate::rights::{ADMIN, Login, MEMBER, OTHER, OWNER, Secure, kerberos};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Builds a command of a job that has nothing but the token file `token`.
fn job(secure: &Secure, token: &str, line: &str) -> Command {
    let mut command = secure.command(OTHER, line);
    command.env(
        "HADOOP_TOKEN_FILE_LOCATION",
        secure.cluster.scratch().join(token),
    );
    command
}

fn outcome(mut command: Command) -> Result<String, String> {
    let output = command.output().unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

#[track_caller]
fn refused(command: Command, reason: &str) {
    let error = outcome(command).unwrap_err();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_job_acts_as_the_owner_of_its_token_until_that_is_cancelled() {
    let mut secure = kerberos::start(&[OWNER, MEMBER, OTHER, ADMIN]);
    secure.ok(ADMIN, &format!("sh volume create vol --user {OWNER}"));
    secure.ok(OWNER, "sh bucket create vol/bucket");
    let printed = secure.ok(OWNER, &format!("sh token get -t token -r {MEMBER}"));
    assert!(
        printed.contains("Token persisted to token successfully!"),
        "{printed}"
    );
    secure.kdc().kdestroy(OWNER);
    assert!(
        secure
            .ok(OWNER, "sh token print -t token")
            .contains(&format!("\"owner\" : \"{OWNER}\""))
    );

    let content = "block".repeat(20_000);
    fs::write(secure.cluster.scratch().join("input"), &content).unwrap();
    outcome(job(&secure, "token", "sh key put vol/bucket/key input")).unwrap();
    assert!(!secure.may(OTHER, "sh key cat vol/bucket/key"));
    for line in [
        "sh token get -t second",
        "sh token renew -t token",
        "s3 getsecret",
        "s3 createkey",
    ] {
        refused(job(&secure, "token", line), "not with a delegation token");
    }
    refused(
        job(&secure, "token", "admin safemode status"),
        "not authorized",
    );
    refused(
        secure.command(OTHER, "sh token renew -t token"),
        "non-matching renewer",
    );
    refused(
        secure.command(OTHER, "sh token cancel -t token"),
        "not authorized to cancel",
    );

    secure.cluster.kill9();
    secure.cluster.restart();
    assert!(
        secure
            .ok(MEMBER, "sh token renew -t token")
            .starts_with("Token renewed successfully, expiry time: 2")
    );
    let dir = tempfile::tempdir().unwrap();
    let line = format!(
        "mount {} {}",
        secure.cluster.om_address(),
        dir.path().display()
    );
    let mount = SecondMount::spawn(job(&secure, "token", &line), dir);
    let key = mount.path().join("vol/bucket/key");
    assert!(fs::read_to_string(&key).unwrap() == content);

    assert_eq!(
        secure.ok(MEMBER, "sh token cancel -t token"),
        "Token canceled successfully.\n"
    );
    refused(
        job(&secure, "token", "sh key cat vol/bucket/key"),
        "was cancelled",
    );
    refused(
        secure.command(MEMBER, "sh token renew -t token"),
        "was cancelled",
    );
    wait_for(TIMEOUT, || match fs::read(&key) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Ok(()),
        other => Err(format!("{:?}", other.map(|content| content.len()))),
    });
    secure.await_audit(&[OWNER, "was cancelled"]);
}

#[test]
fn a_token_expires_without_renewal_and_ends_with_its_lifetime() {
    let mut options = ClusterOptions::with_fso_buckets();
    options
        .sets
        .push("ozone.manager.delegation.token.renew-interval=1s".into());
    options
        .sets
        .push("ozone.manager.delegation.token.max-lifetime=10s".into());
    let mut secure = Secure::start_with(options, Login::Certificate);
    secure.ok(OWNER, "sh token get -t short");
    wait_for(TIMEOUT, || {
        match outcome(job(&secure, "short", "sh volume list")) {
            Err(error) if error.contains("has expired") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    refused(
        secure.command(OWNER, "sh token renew -t short"),
        "has expired",
    );

    wait_for(TIMEOUT, || {
        match outcome(job(&secure, "short", "sh volume list")) {
            Err(error)
                if error
                    .contains("HADOOP_TOKEN_FILE_LOCATION: the delegation token has expired") =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    });

    secure.cluster.stop();
    secure
        .cluster
        .set("ozone.manager.delegation.token.max-lifetime=7d");
    secure
        .cluster
        .set("ozone.manager.delegation.token.renew-interval=3650d");
    secure.cluster.restart();
    secure.ok(OWNER, "sh token get -t long");
    outcome(job(&secure, "long", "sh volume list")).unwrap();
    let printed = secure.ok(OWNER, "sh token print -t long");
    let year = |text: &str, before| {
        text.split_once(before).unwrap().1[..4]
            .parse::<u32>()
            .unwrap()
    };
    let renewed = secure.ok(OWNER, "sh token renew -t long");
    assert!(
        year(&renewed, "time: ") <= year(&printed, "maxDate\" : \""),
        "{renewed}{printed}"
    );
    secure.ok(ADMIN, "sh token cancel -t long");
    refused(
        secure.command(OWNER, "sh token get -t input"),
        "is not a token file",
    );
    refused(job(&secure, "long", "sh volume list"), "was cancelled");
    refused(
        secure.command(OWNER, "sh token print -t absent"),
        "doesn't exist",
    );
    refused(
        secure.command(OWNER, &format!("sh token print -t {OWNER}.pem")),
        "is not a file of",
    );
}

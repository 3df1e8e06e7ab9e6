//! Clocks that differ, and certificates that expire or are not required.

use ozone_tests::clock::{Clock, build_library};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, Daemons};

use crate::fixture::{TIMEOUT, datanode, options, start, store_key};

/// Starts a server with a clock of its own.
fn start_with_clock(cluster: &mut Daemons, server: Daemon) -> Clock {
    build_library(cluster.dir());
    let mut command = cluster.daemon_command(server);
    let clock = Clock::preload(&mut command, cluster.dir(), &server.to_string());
    cluster.spawn_command(server, command);
    wait_for(TIMEOUT, || cluster.ready(server));
    clock
}

/// Starts SCM with security on, and formats the OM.
fn secure_scm(properties: &[(&'static str, &'static str)]) -> Daemons {
    let mut options = options(1);
    options.properties.push(("ozone.security.enabled", "true"));
    options.properties.extend(properties);
    let mut cluster = Daemons::new(options);
    cluster.start_secure_scm();
    cluster.succeed(&["om", "--init"]);
    cluster
}

#[test]
fn the_datanode_whose_clock_is_set_back_is_named() {
    let mut cluster = start(options(1));
    cluster.kill9(Daemon::Datanode(1));
    let (clock, doctor) = (
        start_with_clock(&mut cluster, Daemon::Datanode(1)),
        cluster.doctor(),
    );
    clock.shift(-2);
    doctor.finds(
        "clock_skew",
        &[&datanode(&cluster, 1), "behind", "synchronise"],
    );
    clock.shift(0);
    doctor.clears("clock_skew");
}

#[test]
fn the_bucket_whose_lifecycle_rules_fail_is_named() {
    let mut options = options(1);
    options.properties.extend([
        ("ozone.lifecycle.day", "100ms"),
        ("ozone.lifecycle.service.interval", "100ms"),
    ]);
    let mut cluster = start(options);
    store_key(&cluster);
    cluster.kill9(Daemon::Om);
    let (clock, doctor) = (start_with_clock(&mut cluster, Daemon::Om), cluster.doctor());
    clock.shift(2);
    cluster.succeed(&Vec::from_iter(
        "sh bucket lifecycle set /vol/bucket --id all --expire 1".split(' '),
    ));
    doctor.follow(&doctor.finds("lifecycle_stalled", &["/vol/bucket", "ahead of SCM"]));
    clock.shift(0);
    doctor.clears("lifecycle_stalled");
}

#[test]
fn lifecycle_rules_wait_while_they_are_off_and_after_a_start_with_a_wrong_clock() {
    let dir = tempfile::tempdir().unwrap();
    build_library(dir.path());
    let (clock, environment) = Clock::new(dir.path(), "cluster");
    let sets = [
        "ozone.lifecycle.service.interval=100ms",
        "ozone.lifecycle.service.enabled=false",
    ];
    let mut cluster = Cluster::start(ClusterOptions {
        environment,
        sets: sets.map(String::from).to_vec(),
        ..ClusterOptions::single_replica()
    });
    let file = std::fs::File::create(cluster.bucket("vol", "bucket").join("report"));
    file.unwrap().sync_all().unwrap();
    cluster.sh("bucket lifecycle set /vol/bucket --id all --expire 30");
    let doctor = cluster.doctor();
    doctor.follow(&doctor.finds("lifecycle_stalled", &["turned off"]));

    cluster.kill9();
    clock.shift(366 * 24);
    cluster.set("ozone.lifecycle.service.enabled=true");
    cluster.restart();
    let paused = doctor.finds("lifecycle_stalled", &["jumped"]);
    let exists = || cluster.sh("key list /vol/bucket").contains("report");
    assert!(exists());
    doctor.cures(&paused);
    wait_for(TIMEOUT, || match exists() {
        true => Err("the file has not expired".to_owned()),
        false => Ok(()),
    });
}

#[test]
fn a_start_with_a_clock_that_is_ahead_empties_no_trash_until_the_date_is_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    build_library(dir.path());
    let (clock, environment) = Clock::new(dir.path(), "cluster");
    let mut cluster = Cluster::start(ClusterOptions {
        environment,
        sets: vec!["fs.trash.interval=60".to_owned()],
        ..ClusterOptions::single_replica()
    });
    let trash = cluster.bucket("vol", "bucket").join(".Trash/root");
    let await_keys = |cluster: &Cluster, without: &str| {
        wait_for(TIMEOUT, || {
            let keys = cluster.sh("key list /vol/bucket");
            if keys.contains(without) {
                Err(keys)
            } else {
                Ok(keys)
            }
        })
    };
    // A pass removes the old checkpoints before it renames `Current`. A jump of hours raises no doubt.
    for (name, hours) in [("thesis", 0), ("notes", 20)] {
        std::fs::create_dir_all(trash.join("Current")).unwrap();
        std::fs::write(trash.join("Current").join(name), name).unwrap();
        cluster.stop();
        clock.shift(hours);
        cluster.restart();
        assert!(await_keys(&cluster, "Current").contains("thesis"));
    }

    cluster.stop();
    clock.shift(40 * 24);
    cluster.restart();
    let doctor = cluster.doctor();
    let doubt = doctor.finds("clock_in_doubt", &["jumped"]);
    // The first lifecycle rule is no confirmation.
    cluster.sh("bucket lifecycle set /vol/bucket --id all --expire 3000");
    doctor.finds("clock_in_doubt", &[]);
    assert!(cluster.sh("key list /vol/bucket").contains("thesis"));
    doctor.cures(&doubt);
    await_keys(&cluster, "thesis");
}

#[test]
fn a_clock_that_is_ahead_proves_no_age_until_the_date_is_confirmed() {
    let mut cluster = start(options(1));
    store_key(&cluster);
    let user = cluster.succeed(&["fs", "-stat", "%u", "/vol/bucket"]);
    let trash = format!("/vol/bucket/.Trash/{}", user.trim());
    cluster.succeed(&["fs", "-mkdir", "-p", &format!("{trash}/200101000000")]);
    cluster.kill9(Daemon::Om);
    let clock = start_with_clock(&mut cluster, Daemon::Om);
    clock.shift(40 * 24);
    let outlasts_expunge = || {
        let output = cluster.ozone(&["fs", "-D", "fs.trash.interval=60", "-expunge"]);
        let stays = cluster.succeed(&["fs", "-ls", &trash]).contains("200101");
        assert_eq!(output.status.success(), !stays, "{output:?}");
        stays
    };
    assert!(outlasts_expunge());
    cluster.succeed(&["admin", "om", "confirm-clock"]);
    assert!(!outlasts_expunge());
    clock.shift(0);
}

#[test]
fn a_certificate_that_is_not_renewed_in_time_is_named() {
    let mut cluster = secure_scm(&[
        ("hdds.x509.default.duration", "6d"),
        ("hdds.x509.renew.grace.duration", "1h"),
    ]);
    let (clock, doctor) = (start_with_clock(&mut cluster, Daemon::Om), cluster.doctor());
    doctor.clears("certificate_expiry");
    clock.shift(5 * 24);
    let om = cluster.property("ozone.om.address");
    doctor.finds("certificate_expiry", &[om, "not been renewed"]);
}

#[test]
fn an_authority_that_expires_within_weeks_is_named() {
    let cluster = secure_scm(&[
        ("hdds.x509.max.duration", "30d"),
        ("hdds.x509.default.duration", "10d"),
    ]);
    let doctor = cluster.doctor();
    doctor.follow(&doctor.finds(
        "certificate_expiry",
        &["authority", "hdds.x509.max.duration"],
    ));
    doctor.follow(&doctor.finds("root_rotation", &["not finished"]));
}

#[test]
fn a_server_that_misses_a_revocation_is_named() {
    let mut cluster = secure_scm(&[]);
    cluster.spawn_with(
        Daemon::Om,
        &["--set=ozone.scm.security.service.address=127.0.0.1:1"],
    );
    cluster.succeed(&["admin", "cert", "revoke", "--user=daemon", "--force"]);
    let doctor = cluster.doctor();
    doctor.finds("revocation_missed", &[cluster.property("ozone.om.address")]);
    cluster.kill9(Daemon::Om);
    cluster.start_one(Daemon::Om);
    doctor.clears("revocation_missed");
}

#[test]
fn an_ordinary_user_gets_the_exit_code_for_unknown() {
    let mut cluster = secure_scm(&[]);
    let file = cluster.dir().join("daemon.pem").display().to_string();
    cluster.succeed(&["admin", "cert", "client", "daemon", &file]);
    cluster.set("ozone.security.client.certificate.file", &file);
    let output = wait_for(TIMEOUT, || match cluster.doctor().run(&[]) {
        output if output.status.code() == Some(3) => Ok(output),
        output => Err(format!("{output:?}")),
    });
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("administrator"),
        "{output:?}"
    );
}

#[test]
fn a_network_that_needs_no_certificate_is_named() {
    let mut cluster = secure_scm(&[("ozone.security.simple.networks", "192.0.2.0/24")]);
    cluster.start_one(Daemon::Om);
    cluster.doctor().finds(
        "simple_authentication",
        &["192.0.2.0/24", "ozone.security.simple.networks"],
    );
}

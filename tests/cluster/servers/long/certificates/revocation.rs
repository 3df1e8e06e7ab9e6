use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;
use std::time::Instant;

use ozone_tests::content::{bytes, write_durably};

use super::*;

const REVOKED: &str = "certificate is revoked";
const CLOSED: &str = "its certificate is no longer trusted";

fn start(mut options: DaemonOptions) -> Daemons {
    options
        .properties
        .extend([SECURE, ("ozone.audit.dir", "{dir}/audit")]);
    let mut cluster = Daemons::new(options);
    cluster.start_secure_scm();
    start_others(&mut cluster);
    cluster
}

fn start_others(cluster: &mut Daemons) {
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    cluster
        .datanode_numbers()
        .for_each(|n| cluster.start_one(Daemon::Datanode(n)));
}

fn wait_closed(cluster: &Daemons, server: Daemon, peer: &str) {
    wait_for(TIMEOUT, || {
        let is_closed = cluster
            .log(server)
            .lines()
            .any(|line| line.contains(CLOSED) && line.contains(peer));
        is_closed
            .then_some(())
            .ok_or(format!("{server} is connected to {peer}"))
    });
}

#[test]
fn a_revoked_mount_loses_its_connections_and_resumes_with_a_new_file() {
    let mut cluster = start(DaemonOptions::default());
    let bundle = file(&cluster, "mount.pem");
    cert(&cluster, &["mount", &bundle]);
    mount_with(&mut cluster, &bundle);
    let (bucket, content) = (cluster.bucket("vol", "bucket"), bytes(1, 1 << 20));
    write_durably(&bucket.join("before"), &content).unwrap();
    let serial = &listed(&cluster, ("role", "mount"), "serial")[0];
    assert!(cert(&cluster, &["revoke", serial, "--dry-run"]).contains("Would revoke"));
    assert_eq!(listed(&cluster, ("role", "mount"), "status"), ["valid"]);

    let started = Instant::now();
    cert(&cluster, &["revoke", serial]);
    wait_closed(&cluster, Daemon::Om, "mount@");
    assert!(write_durably(&bucket.join("revoked"), b"x").is_err());
    println!("the mount failed after {:.1?}", started.elapsed());

    cert(&cluster, &["mount", &bundle]);
    wait_for(TIMEOUT, || {
        write_durably(&bucket.join("after"), &content).map_err(|error| error.to_string())
    });
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/bucket/after"])
            .stdout
            == content
    );

    // The other members of a pipeline drop a revoked datanode.
    let id = &listed(&cluster, ("role", "dn"), "id")[2];
    cert(&cluster, &["revoke", "--id", id]);
    wait_closed(&cluster, Daemon::Scm, id);
    wait_for(TIMEOUT, || {
        let logs = [1, 2].map(|n| cluster.log(Daemon::Datanode(n))).concat();
        let is_closed = logs
            .lines()
            .any(|line| line.contains(CLOSED) && line.contains(id));
        is_closed.then_some(()).ok_or(logs)
    });
    cluster.kill9(Daemon::Datanode(3));
    for dir in ["keys", "certs"] {
        fs::remove_dir_all(cluster.dir().join("datanode-3/metadata/dn").join(dir)).unwrap();
    }
    cluster.start_one(Daemon::Datanode(3));
    write_durably(&bucket.join("enrolled-again"), &content).unwrap();
}

#[test]
fn a_revocation_covers_renewals_and_tokens_and_outlasts_an_old_copy_of_scm() {
    let mut cluster = Scms::single(DaemonOptions {
        properties: vec![SECURE],
        ..DaemonOptions::single_replica()
    });
    cluster.start_primary();
    issue_join_file(&mut cluster, 1);
    let [root, own, stolen, token, other] =
        ["root", "own", "stolen", "token", "other"].map(|name| file(&cluster.daemons, name));
    for (user, path) in [("root", &root), ("daemon", &own), ("daemon", &other)] {
        cluster.succeed(1, &["admin", "cert", "client", user, path]);
    }
    cluster.daemons.set(CLIENT_FILE, &root);
    start_others(&mut cluster.daemons);
    fs::copy(&own, &stolen).unwrap();
    cert(&cluster.daemons, &["renew", &stolen]);
    cluster
        .daemons
        .succeed(&[&using(&stolen), "sh", "token", "get", "-t", &token]);
    cluster.kill9(1);
    let copy = cluster.daemons.dir().join("copy");
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&cluster.dir(1), &copy])
            .status()
            .unwrap()
            .success()
    );
    cluster.start(1);

    let statuses = |cluster: &Scms| listed(&cluster.daemons, ("id", "daemon"), "status");
    let serial = &listed(&cluster.daemons, ("id", "daemon"), "serial")[0];
    cert(&cluster.daemons, &["revoke", serial]);
    assert_cert_refused(&cluster.daemons, &["renew", &stolen], &["revoked"]);
    for path in [&own, &stolen, &token] {
        wait_refused(&cluster.daemons, path, REVOKED);
    }
    cluster
        .daemons
        .succeed(&[&using(&other), "sh", "volume", "list"]);

    let kept = cluster.daemons.dir().join("metadata/om/certs/trust.list");
    wait_for(TIMEOUT, || {
        fs::metadata(&kept).map_err(|error| error.to_string())
    });
    cluster.lose_disk(1);
    cluster.daemons.kill9(Daemon::Om);
    cluster.daemons.spawn(Daemon::Om);
    fs::rename(copy, cluster.dir(1)).unwrap();
    cluster.start(1);
    wait_for(TIMEOUT, || match statuses(&cluster) {
        found if found == ["revoked", "valid", "revoked"] => Ok(()),
        found => Err(format!("{found:?}")),
    });
    wait_refused(&cluster.daemons, &stolen, REVOKED);
}

#[test]
fn a_renewal_keeps_a_chosen_end_and_each_step_is_audited() {
    let cluster = start(DaemonOptions::single_replica());
    let [own, link] = ["own.pem", "link.pem"].map(|name| file(&cluster, name));
    cert(&cluster, &["client", "daemon", &own, "--valid=1h"]);
    fs::set_permissions(&own, fs::Permissions::from_mode(0o640)).unwrap();
    symlink(&own, &link).unwrap();
    let first = fs::read(&own).unwrap();
    cert(&cluster, &["renew", &link]);
    assert_ne!(fs::read(&own).unwrap(), first);
    assert_eq!(
        fs::metadata(&own).unwrap().permissions().mode() & 0o777,
        0o640
    );
    let ends = listed(&cluster, ("id", "daemon"), "expiresAt");
    assert_eq!(ends[0], ends[1]);

    let (user, join) = (using(&own), file(&cluster, "join.pem"));
    let refusals: [(&[&str], &str); 9] = [
        (&["revoke", "1"], "cert rotate"),
        (&["revoke", "2"], "decommission"),
        (&["revoke", "999"], "cert list"),
        (&["revoke", "--user", "demon"], "--force"),
        (&["rotate", "--finish"], "no rotation"),
        (&["renew", &join], "not authorized"),
        (&["list", &user], "administrator"),
        (&["rotate", &user], "administrator"),
        (&["revoke", "--user", "root", &user], "administrator"),
    ];
    for (args, word) in refusals {
        assert_cert_refused(&cluster, args, &[word]);
    }
    cert(&cluster, &["revoke", "--user", "daemon"]);
    wait_refused(&cluster, &own, REVOKED);
    cert(&cluster, &["client", "daemon", &own]);
    cluster.succeed(&[&user, "sh", "volume", "list"]);

    let port = cluster
        .property("ozone.scm.client.address")
        .rsplit(':')
        .next()
        .unwrap();
    for op in [
        "ISSUE_CERTIFICATE",
        "RENEW_CERTIFICATE",
        "REVOKE_CERTIFICATES",
    ] {
        wait_for(TIMEOUT, || {
            let log = fs::read_to_string(cluster.dir().join(format!("audit/scm-audit-{port}.log")))
                .unwrap();
            let is_there = log.lines().any(|line| {
                [op, "daemon", "SUCCESS"]
                    .iter()
                    .all(|word| line.contains(word))
            });
            is_there.then_some(()).ok_or(log)
        });
    }
}

#[test]
fn a_revoked_sub_ca_signs_nothing_more_and_its_recorded_certificates_stay_valid() {
    let mut cluster = three_scms(DaemonOptions {
        properties: vec![SECURE],
        ..DaemonOptions::single_replica()
    });
    start_others(&mut cluster.daemons);
    let (id, forged) = (
        cluster.version(1, "scmUuid"),
        file(&cluster.daemons, "forged.pem"),
    );
    // SCM refuses both steps while another member lags.
    wait_for(TIMEOUT, || {
        let steps = [
            ["transfer", "-n", "scm2"],
            ["decommission", "--nodeid", &id],
        ];
        let outputs = steps.map(|step| {
            cluster
                .daemons
                .ozone(&[&["admin", "scm"][..], &step[..]].concat())
        });
        (!cluster.roles().contains_key(&1))
            .then_some(())
            .ok_or(format!("{outputs:?}"))
    });
    cluster.kill9(1);
    // The command would otherwise wait for the SCM that has left.
    const ADDRESS: &str = "ozone.scm.security.service.address";
    let second = cluster.property(2, ADDRESS).to_owned();
    cluster
        .daemons
        .set(&format!("{ADDRESS}.scms.scm1"), &second);
    let forge = ["admin", "cert", "client", "root", &forged];
    cluster.succeed(1, &forge);
    cert(&cluster.daemons, &["revoke", "--id", &id]);
    assert_refused(&Refused::from(&cluster.ozone(1, &forge)), &["CA"]);
    wait_for(TIMEOUT, || {
        fs::metadata(cluster.daemons.dir().join("metadata/om/certs/trust.list"))
            .map_err(|error| error.to_string())
    });
    // The listeners of SCM may get the list after the OM.
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(1, &forge);
        assert_refused(&Refused::from(&output), &["CA"]);
        let text = String::from_utf8(output.stderr).unwrap();
        text.contains("UnknownCA").then_some(()).ok_or(text)
    });
    cluster.daemons.kill9(Daemon::Om);
    cluster.daemons.start_one(Daemon::Om);
    cluster.daemons.succeed(&["sh", "volume", "create", "vol"]);

    // The key of the root has left with that SCM.
    cert(&cluster.daemons, &["rotate"]);
    wait_for(TIMEOUT, || {
        cert(&cluster.daemons, &["renew"]);
        let left = cert(&cluster.daemons, &["rotate", "--finish", "--dry-run"]);
        left.contains("depend on it: 2.").then_some(()).ok_or(left)
    });
    // A slow command would renew its file if it reached an SCM.
    let [a, b, c] = [1, 2, 3].map(|n| format!("--set={ADDRESS}.scms.scm{n}=127.0.0.1:1"));
    cluster
        .daemons
        .succeed(&[&using(&forged), &a, &b, &c, "sh", "volume", "list"]);
    assert_cert_refused(&cluster.daemons, &["rotate", "--finish"], &["old root: 1."]);
    cert(&cluster.daemons, &["rotate", "--finish", "--force"]);
    wait_refused(&cluster.daemons, &forged, "TLS");
    cluster.daemons.succeed(&["sh", "volume", "info", "vol"]);
}

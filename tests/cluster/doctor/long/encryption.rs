//! Master keys that change or go missing.

use std::fs;
use std::io::Write;

use nix::errno::Errno;
use ozone_tests::content::write_durably;
use ozone_tests::metrics::await_delegation;
use ozone_tests::shell::errno;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::fixture::TIMEOUT;

fn restart_oms(cluster: &mut Daemons) {
    (1..=3).for_each(|n| cluster.kill9(Daemon::OmNode(n)));
    (1..=3).for_each(|n| cluster.spawn(Daemon::OmNode(n)));
    cluster.wait_for_voters(3);
}

fn assert_missing_key_fails_close_and_spares_other_buckets(cluster: &mut Daemons) {
    cluster.succeed(&["sh", "bucket", "create", "vol/plain"]);
    cluster.start_one(Daemon::Mount);
    let volume = cluster.mountpoint().join("vol");
    let leader = Daemon::OmNode(cluster.om_leader());
    let write_and_close = |name: &str| {
        let mut file = fs::File::create(volume.join("safe").join(name)).unwrap();
        // Without leases, the write itself reaches the OM.
        let refusal = match file.write_all(b"content") {
            Ok(()) => nix::unistd::close(file).unwrap_err(),
            failed => errno(failed),
        };
        assert_eq!(refusal, Errno::ENOKEY, "{name}");
        write_durably(&volume.join("plain").join(name), b"content").unwrap();
    };
    write_and_close("first");
    await_delegation(cluster.http_port(leader), &volume.join("safe"));
    write_and_close("delegated");
}

fn assert_rotation_renews_backups(cluster: &Daemons) {
    wait_for(TIMEOUT, || {
        let created = cluster.ozone(&["admin", "backup", "create"]);
        created
            .status
            .success()
            .then_some(())
            .ok_or(format!("{created:?}"))
    });
    cluster.succeed(&["admin", "encryption", "rotate"]);
    wait_for(TIMEOUT, || {
        let list = cluster.succeed(&["admin", "backup", "list"]);
        let renewed = list
            .lines()
            .filter(|it| it.starts_with("om-") && it.contains(" change "))
            .count();
        (renewed >= 3).then_some(()).ok_or(list)
    });
}

#[test]
fn rotated_master_keys_reach_all_oms_and_a_missing_one_is_named() {
    let mut cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    let (keys, source) = (
        cluster.dir().join("master.keys"),
        cluster.dir().join("source"),
    );
    fs::write(&source, "content").unwrap();
    let put = ["sh", "key", "put", "vol/safe/key", source.to_str().unwrap()];
    let (cat, rotate) = (
        ["sh", "key", "cat", "vol/safe/key"],
        ["admin", "encryption", "rotate"],
    );
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "-k", "ozone-default", "vol/safe"]);
    cluster.succeed(&put);
    cluster.succeed(&rotate);
    let leader = Daemon::OmNode(cluster.om_leader());
    cluster.kill9(leader);
    assert_eq!(cluster.succeed(&cat), "content");
    cluster.spawn(leader);

    let [old, new] = ["a", "b"].map(|it| it.repeat(32));
    fs::write(&keys, &old).unwrap();
    cluster.set("ozone.om.encryption.key.file", keys.to_str().unwrap());
    restart_oms(&mut cluster);
    cluster
        .doctor()
        .finds("master_key_local", &["1 encryption key"]);
    cluster.succeed(&rotate);
    let comment = "# The master keys, with the current one first";
    fs::write(&keys, comment).unwrap();
    let refusal = String::from_utf8(cluster.ozone(&rotate).stderr).unwrap();
    assert!(refusal.contains("the file has no key"), "{refusal}");
    fs::write(&keys, format!("{comment}\n{new}\n{old}\n")).unwrap();
    assert_rotation_renews_backups(&cluster);

    fs::write(&keys, &old).unwrap();
    restart_oms(&mut cluster);
    let reason = "its master key is not in ozone.om.encryption.key.file";
    for command in [&cat[..], &put, &rotate] {
        let output = cluster.ozone(command);
        assert!(
            !output.status.success() && output.stdout.is_empty(),
            "{output:?}"
        );
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
    assert_missing_key_fails_close_and_spares_other_buckets(&mut cluster);
    let doctor = cluster.doctor();
    let found = doctor.finds("master_key", &["ozone-default", reason]);
    assert!(doctor.follow(&found).contains("ozone-default"));
    fs::write(&keys, &new).unwrap();
    assert_eq!(cluster.succeed(&cat), "content");
    doctor.clears("master_key");
    doctor.clears("master_key_local");
    cluster.assert_equal_oms();

    cluster.succeed(&["admin", "encryption", "create", "team"]);
    fs::write(&keys, comment).unwrap();
    let refusal = String::from_utf8(cluster.ozone(&rotate).stderr).unwrap();
    assert!(refusal.contains("keys: ozone-default, team"), "{refusal}");
    fs::write(&keys, &new).unwrap();
}

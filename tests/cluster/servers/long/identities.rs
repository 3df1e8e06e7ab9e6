//! Disks and datanodes keep their identities through an operator's mistakes, and are replaced without a restart.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::bytes;
use ozone_tests::ports::free_ports;
use ozone_tests::power::PowerDisk;
use ozone_tests::refused::assert_refused;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);
const FIRST: Daemon = Daemon::Datanode(1);
const DIRS: &str = "hdds.datanode.dir";
const KEY_BYTES: usize = 100 << 10;

/// A directory that stands for a disk, mounted until dropped.
struct Mounted(PathBuf);

impl Mounted {
    fn new(cluster: &Daemons, disk: &str, at: &Path) -> Self {
        let disk = cluster.dir().join(disk);
        fs::create_dir_all(&disk).unwrap();
        fs::create_dir_all(at).unwrap();
        mount(
            Some(&disk),
            at,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )
        .unwrap();
        Self(at.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).unwrap();
    }
}

/// No datanode of this cluster dies of silence during a test.
fn patient_cluster() -> Daemons {
    Daemons::new(DaemonOptions {
        properties: vec![
            ("ozone.scm.stale.node.interval", "30m"),
            ("ozone.scm.dead.node.interval", "60m"),
        ],
        ..DaemonOptions::default()
    })
}

fn create_old_key(cluster: &Daemons) {
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
    put(cluster, "old");
    await_copy(cluster, "old");
}

fn put(cluster: &Daemons, key: &str) {
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(1, KEY_BYTES)).unwrap();
    cluster.succeed(&[
        "sh",
        "key",
        "put",
        &format!("vol/bucket/{key}"),
        local.to_str().unwrap(),
    ]);
}

/// Waits until the first datanode has the key's data.
fn await_copy(cluster: &Daemons, key: &str) {
    let info = cluster.succeed(&["sh", "key", "info", &format!("vol/bucket/{key}")]);
    let block = &BlockLocation::parse_all(&info)[0];
    wait_for(TIMEOUT, || {
        let mut dirs = cluster.datanode_property(1, DIRS).split(',');
        let found = dirs.any(|dir| block.read(Path::new(dir)) == Some(bytes(1, KEY_BYTES)));
        found.then_some(()).ok_or(format!("datanode 1 lacks {key}"))
    });
}

fn await_log(cluster: &Daemons, text: &str, count: usize) {
    wait_for(TIMEOUT, || {
        let found = cluster.log(FIRST).matches(text).count() >= count;
        found.then_some(()).ok_or(format!("the log lacks {text:?}"))
    });
}

/// Waits until SCM lists this many datanodes that are alive, and this many that it has given up.
fn await_datanodes(cluster: &Daemons, alive: usize, replaced: usize) {
    wait_for(TIMEOUT, || {
        let list = cluster.succeed(&["admin", "datanode", "list", "--json"]);
        let nodes: Vec<Value> = serde_json::from_str(&list).unwrap();
        let count = |health: &str, state: &str| {
            nodes
                .iter()
                .filter(|it| it["healthState"] == health && it["opState"] == state)
                .count()
        };
        let found = (
            count("HEALTHY", "IN_SERVICE"),
            count("DEAD", "DECOMMISSIONED"),
        );
        (found == (alive, replaced)).then_some(()).ok_or(list)
    });
}

#[test]
fn a_bare_mount_point_is_not_used_until_a_disk_is_there_or_the_operator_accepts_it() {
    let mut cluster = patient_cluster();
    let dir = cluster.data_dir(1);
    let disk = Mounted::new(&cluster, "a", &dir);
    cluster.start_servers();
    create_old_key(&cluster);

    cluster.kill9(FIRST);
    drop(disk);
    cluster.spawn(FIRST);
    await_log(&cluster, "waiting for data disks", 1);
    let disk = Mounted::new(&cluster, "a", &dir);
    wait_for(TIMEOUT, || cluster.ready(FIRST));

    // Earlier builds kept no records.
    cluster.kill9(FIRST);
    drop(disk);
    let records = cluster.dir().join("datanode-1/metadata/volumes.json");
    fs::remove_file(&records).unwrap();
    cluster.spawn(FIRST);
    wait_for(TIMEOUT, || {
        fs::metadata(&records).map_err(|error| error.to_string())
    });
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    let disk = Mounted::new(&cluster, "a", &dir);
    wait_for(TIMEOUT, || cluster.ready(FIRST));

    drop(disk);
    put(&cluster, "meanwhile");
    cluster
        .doctor()
        .finds("disk_failed", &["not mounted", "accept-volume"]);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    wait_for(TIMEOUT, || {
        let open = fs::read_dir(format!("/proc/{}/fd", cluster.pid(FIRST))).unwrap();
        let mut files = open.filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
        let busy = files.find(|file| file.iter().any(|part| part == "hdds"));
        busy.map_or(Ok(()), |file| Err(format!("{file:?} is open")))
    });

    for name in ["a", "new"] {
        let _disk = Mounted::new(&cluster, name, &dir);
        await_copy(&cluster, "old");
        await_copy(&cluster, "meanwhile");
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    fs::write(dir.join("accept-volume"), "").unwrap();
    await_copy(&cluster, "old");
    assert!(!dir.join("accept-volume").exists());
    assert!(
        cluster
            .succeed(&["admin", "datanode", "list"])
            .contains("Adopted volumes")
    );
}

#[test]
fn a_datanode_that_starts_with_a_dead_disk_serves_the_other_and_reports_the_dead_one() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    let dirs = ["one", "two"].map(|name| cluster.dir().join(name));
    let mut disks = vec![
        Mounted::new(&cluster, "a", &dirs[0]),
        Mounted::new(&cluster, "b", &dirs[1]),
    ];
    cluster.set_datanode_property(
        1,
        DIRS,
        &format!("{},{}", dirs[0].display(), dirs[1].display()),
    );
    cluster.start_servers();
    create_old_key(&cluster);
    let info = cluster.succeed(&["sh", "key", "info", "vol/bucket/old"]);
    let block = &BlockLocation::parse_all(&info)[0];
    let dead = dirs.iter().find(|dir| block.read(dir).is_none()).unwrap();
    cluster.kill9(FIRST);
    disks.retain(|disk| disk.0 != *dead);
    for reason in ["not mounted", "VERSION"] {
        cluster.start_one(FIRST);
        let read = cluster.ozone(&["sh", "key", "cat", "vol/bucket/old"]);
        assert!(read.stdout == bytes(1, KEY_BYTES), "{:?}", read.status);
        put(&cluster, reason);
        cluster
            .doctor()
            .finds("disk_failed", &[dead.to_str().unwrap(), reason]);
        cluster.kill9(FIRST);
        // From now on the directory is unreadable.
        fs::write(dead.join("hdds"), "").unwrap();
    }
}

#[test]
fn a_datanode_starts_without_a_disk_that_hangs_and_uses_it_when_it_answers() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    let dirs = ["one", "two"].map(|name| cluster.dir().join(name));
    let list = format!("{},{}", dirs[0].display(), dirs[1].display());
    cluster.set_datanode_property(1, DIRS, &list);
    cluster.start_servers();
    create_old_key(&cluster);
    let info = cluster.succeed(&["sh", "key", "info", "vol/bucket/old"]);
    let block = &BlockLocation::parse_all(&info)[0];
    let slow = dirs.iter().find(|dir| block.read(dir).is_some()).unwrap();
    cluster.kill9(FIRST);

    // The open of a FIFO hangs until it has a writer.
    let (version, aside) = (slow.join("hdds/VERSION"), cluster.dir().join("VERSION"));
    fs::rename(&version, &aside).unwrap();
    mkfifo(&version, Mode::S_IRWXU).unwrap();
    cluster.spawn(FIRST);
    wait_for(TIMEOUT, || cluster.ready(FIRST));
    cluster
        .doctor()
        .finds("disk_failed", &[slow.to_str().unwrap(), "does not answer"]);

    let _writer = fs::File::options().write(true).open(&version).unwrap();
    fs::rename(&aside, &version).unwrap();
    await_log(&cluster, "data volume is in service", 1);
    wait_for(TIMEOUT, || {
        let read = cluster.ozone(&["sh", "key", "cat", "vol/bucket/old"]);
        let is_intact = read.stdout == bytes(1, KEY_BYTES);
        is_intact.then_some(()).ok_or(format!("{:?}", read.status))
    });
}

#[test]
fn disks_that_are_all_mounted_late_after_a_power_cut_lose_no_key() {
    let power = PowerDisk::new();
    let mut cluster = patient_cluster();
    let dirs = [1, 2, 3].map(|n| (n, cluster.data_dir(n)));
    let mount_all = |cluster: &Daemons| {
        let source = |n| format!("{}/{n}", power.path().display());
        dirs.each_ref()
            .map(|(n, dir)| Mounted::new(cluster, &source(n), dir))
    };
    let disks = mount_all(&cluster);
    cluster.start_servers();
    create_old_key(&cluster);
    (1..=3).for_each(|n| cluster.kill9(Daemon::Datanode(n)));
    power.fail();
    drop(disks);
    power.recover();

    for (n, dir) in &dirs {
        cluster.set_datanode_property(*n, DIRS, &format!("{0},{0}-good", dir.display()));
        cluster.start_one(Daemon::Datanode(*n));
    }
    put(&cluster, "meanwhile");
    let _disks = mount_all(&cluster);
    cluster.doctor().clears("disk_failed");
    let read = cluster.ozone(&["sh", "key", "cat", "vol/bucket/old"]);
    let error = String::from_utf8_lossy(&read.stderr);
    assert!(read.stdout == bytes(1, KEY_BYTES), "{error}");
    (1..=3).for_each(|n| cluster.kill9(Daemon::Datanode(n)));
}

#[test]
fn disks_are_known_by_their_content_and_not_by_their_place() {
    let mut cluster = patient_cluster();
    cluster.set("hdds.datanode.failed.data.volumes.tolerated", "0");
    let [one, two, copy] = ["one", "two", "copy"].map(|name| cluster.dir().join(name));
    let list = |a: &Path, b: &Path| format!("{},{}", a.display(), b.display());
    let disks = [("a", &one), ("b", &two)].map(|(disk, at)| Mounted::new(&cluster, disk, at));
    cluster.set_datanode_property(1, DIRS, &list(&one, &two));
    cluster.start_servers();
    create_old_key(&cluster);
    drop(disks);
    let [first, _second] =
        [("b", &one), ("a", &two)].map(|(disk, at)| Mounted::new(&cluster, disk, at));
    await_log(&cluster, "data volume is in service", 2);
    put(&cluster, "new");
    await_copy(&cluster, "new");

    cluster.stop(FIRST);
    run(cluster.dir(), "cp", &["-a", "one", "copy"]);
    let duplicate = format!("already open at {}", one.display());
    for (other, reason) in [
        (&one, &*duplicate),
        (&copy, &*duplicate),
        (&cluster.data_dir(2), "datanodeUuid"),
    ] {
        cluster.set_datanode_property(1, DIRS, &list(other, &one));
        assert_refused(&cluster.refused(FIRST), &[reason]);
    }
    cluster.set_datanode_property(1, DIRS, two.to_str().unwrap());
    cluster.start_one(FIRST);
    await_log(&cluster, "no longer in hdds.datanode.dir", 1);
    await_copy(&cluster, "old");
    await_copy(&cluster, "new");

    // Without its records, the datanode infers from the mounted disk that the other is absent.
    cluster.stop(FIRST);
    drop(first);
    fs::remove_file(cluster.dir().join("datanode-1/metadata/volumes.json")).unwrap();
    cluster.set_datanode_property(1, DIRS, &list(&one, &two));
    cluster.spawn(FIRST);
    await_log(&cluster, "waiting for data disks", 1);
    cluster.kill9(FIRST);
}

#[test]
fn a_datanode_is_recovered_from_its_disks_refused_as_a_clone_and_replaced_by_a_reinstall() {
    let mut cluster = patient_cluster();
    cluster.start_servers();
    create_old_key(&cluster);
    let home = cluster.dir().join("datanode-1");
    cluster.kill9(FIRST);
    run(cluster.dir(), "cp", &["-a", "datanode-1", "clone"]);
    fs::remove_dir_all(home.join("metadata")).unwrap();
    cluster.start_one(FIRST);
    put(&cluster, "new");
    await_copy(&cluster, "new");
    await_datanodes(&cluster, 3, 0);

    let (mut clone, ports) = (cluster.command(&["datanode"]), free_ports(3));
    for pair in [
        format!("{DIRS}={}/clone/data", cluster.dir().display()),
        format!(
            "ozone.metadata.dirs={}/clone/metadata",
            cluster.dir().display()
        ),
        format!("hdds.container.ipc.port={}", ports[0]),
        format!("hdds.container.ratis.server.port={}", ports[1]),
        format!("hdds.datanode.http-address=127.0.0.1:{}", ports[2]),
    ] {
        clone.arg("--set").arg(pair);
    }
    cluster.spawn_command(Daemon::Datanode(4), clone);
    wait_for(TIMEOUT, || {
        cluster
            .ended(Daemon::Datanode(4))
            .ok_or("the clone runs".to_owned())
    });
    assert!(
        cluster
            .log(Daemon::Datanode(4))
            .contains("is already running at")
    );

    cluster.kill9(FIRST);
    fs::remove_dir_all(&home).unwrap();
    cluster.start_one(FIRST);
    await_datanodes(&cluster, 3, 1);
    await_copy(&cluster, "old");

    // SCM remembers the replacement, although the two no longer share an address.
    cluster.stop(FIRST);
    cluster.set_datanode_property(1, "hdds.container.ipc.port", &ports[0].to_string());
    cluster.kill9(Daemon::Scm);
    cluster.start_one(Daemon::Scm);
    cluster.start_one(FIRST);
    await_datanodes(&cluster, 3, 1);
    cluster.doctor().clears("datanode_dead");
}

#[test]
fn servers_renew_their_certificates_for_their_own_new_addresses_without_a_join_file() {
    let mut cluster = patient_cluster();
    cluster.set("ozone.security.enabled", "true");
    cluster.start_secure_scm();
    cluster.succeed(&["om", "--init"]);
    for server in [Daemon::Om, FIRST, Daemon::Datanode(2), Daemon::Datanode(3)] {
        cluster.start_one(server);
    }
    fs::remove_file(cluster.dir().join("join.pem")).unwrap();
    let moved = cluster
        .property("ozone.om.address")
        .replace("127.0.0.1", "127.0.0.3");
    cluster.set("ozone.om.address", &moved);
    cluster.set_datanode_property(1, "hdds.datanode.client.address", "127.0.0.2");
    for server in [Daemon::Om, FIRST] {
        cluster.kill9(server);
        cluster.start_one(server);
    }
    create_old_key(&cluster);

    cluster.stop(FIRST);
    cluster.set_datanode_property(1, "hdds.datanode.hostname", "192.0.2.7");
    cluster.start_one(FIRST);
    await_log(&cluster, "192.0.2.7 comes from another address", 1);
}

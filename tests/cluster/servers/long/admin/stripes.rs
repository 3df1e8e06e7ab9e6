//! Striped containers while datanodes leave, return and die, and after the loss of SCM.

use std::os::unix::fs::FileExt;

use nix::sys::signal::Signal;
use ozone_tests::Daemon;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::erasure::SCHEME;

use crate::admin::{
    FILE_SIZE, TIMEOUT, admin, assert_admin_refused, await_value, json, options, uuid, words,
};
use crate::disasters::{copy_dir, put_back};
use ozone_tests::Daemons;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use serde_json::Value;
use std::fs;

const STRIPE: usize = 3 << 20;

/// Returns a cluster without a mount, and the UUIDs of its datanodes.
fn start(datanodes: usize, properties: &[(&'static str, &'static str)]) -> (Daemons, Vec<String>) {
    let mut options = options(datanodes, SCHEME);
    options.properties.extend_from_slice(properties);
    let mut cluster = Daemons::new(options);
    cluster.start_servers();
    let ids = cluster
        .datanode_numbers()
        .map(|n| uuid(&cluster, n))
        .collect();
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
    (cluster, ids)
}

/// Writes a key that is named by its size, and returns its container. A stalled datanode can turn a stripe into copies.
fn put(cluster: &Daemons, size: usize) -> String {
    let (key, input) = (format!("vol/bucket/{size}"), cluster.dir().join("input"));
    fs::write(&input, bytes(1, size)).unwrap();
    wait_for(TIMEOUT, || {
        cluster.succeed(&["sh", "key", "put", &key, input.to_str().unwrap()]);
        let blocks = BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", &key]));
        let container = blocks[0].container.to_string();
        let info = json(cluster, &format!("container info {container}"));
        let is_striped = info["containerInfo"]["replicationConfig"]["replicationType"] == "EC";
        (blocks.len() == 1 && is_striped == (size >= STRIPE))
            .then_some(container)
            .ok_or(info.to_string())
    })
}

fn assert_key(cluster: &Daemons, size: usize) {
    let output = cluster.ozone(&["sh", "key", "cat", &format!("vol/bucket/{size}")]);
    assert!(
        output.stdout == bytes(1, size),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Returns the holders other than `ignored` in the order of their units, if these are exactly `expected`.
fn holders(
    cluster: &Daemons,
    container: &str,
    expected: &[u64],
    ignored: &[String],
) -> Result<Vec<String>, String> {
    let output = cluster.ozone(&["admin", "container", "info", container, "--json"]);
    let info: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
    let good = info["replicas"]
        .as_array()
        .ok_or(info.to_string())?
        .iter()
        .filter(|it| it["state"] != "UNHEALTHY");
    let mut found: Vec<_> = good
        .map(|it| {
            (
                it["replicaIndex"].as_u64().unwrap_or(0),
                it["datanodeDetails"]["uuidString"]
                    .as_str()
                    .unwrap()
                    .to_owned(),
            )
        })
        .collect();
    found.retain(|(_, node)| !ignored.contains(node));
    found.sort();
    let (units, nodes): (Vec<_>, Vec<_>) = found.into_iter().unzip();
    (units == expected)
        .then_some(nodes)
        .ok_or(format!("container {container} has the units {units:?}"))
}

fn await_units(cluster: &Daemons, container: &str, ignored: &[String]) -> Vec<String> {
    wait_for(TIMEOUT, || {
        holders(cluster, container, &[1, 2, 3, 4, 5], ignored)
    })
}

fn await_state(cluster: &Daemons, node: &str, state: &str) {
    await_value(
        cluster,
        &format!("datanode list --node-id {node}"),
        "/0/opState",
        state,
    );
}

/// Ends the decommission of dead datanodes. SCM cannot know that an open container which has lost its quorum was never written.
pub(super) fn finish_decommission(cluster: &Daemons, dead: &[String]) {
    wait_for(TIMEOUT, || {
        let status = admin(cluster, "datanode status decommission");
        let lists = status
            .lines()
            .filter_map(|it| it.split_once("UnClosed=[")?.1.strip_suffix("]}"));
        for id in lists.flat_map(|it| it.split_terminator(", ")) {
            // SCM refuses this for one that is not lost.
            cluster.ozone(&["admin", "container", "abandon", "--force", id]);
        }
        dead.iter()
            .all(|id| !status.contains(id))
            .then_some(())
            .ok_or(status)
    });
    for id in dead {
        await_state(cluster, id, "DECOMMISSIONED");
    }
}

fn number(ids: &[String], id: &str) -> usize {
    ids.iter().position(|it| it == id).unwrap() + 1
}

#[test]
fn units_are_drained_kept_once_and_deleted_with_their_last_key() {
    let (cluster, _) = start(
        6,
        &[
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
            ("ozone.block.deleting.service.interval", "1s"),
        ],
    );
    assert_admin_refused(&cluster, "pipeline create -t EC -r rs-6-3-1024k", &[" 9 "]);
    assert_admin_refused(&cluster, "pipeline create -t EC", &[SCHEME]);
    let container = put(&cluster, STRIPE);
    let nodes = await_units(&cluster, &container, &[]);
    let (one, two) = (&nodes[0], nodes[..2].join(" "));
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&words(&format!("datanode ok-to-stop {one}")));
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    let verdict = cluster.ozone(&words(&format!("datanode ok-to-stop {two}")));
    assert!(
        String::from_utf8_lossy(&verdict.stdout).contains(&format!("#{container}")),
        "{verdict:?}"
    );
    assert_admin_refused(
        &cluster,
        &format!("datanode decommission {two}"),
        &["5 are required"],
    );

    admin(&cluster, &format!("datanode maintenance {one}"));
    await_state(&cluster, one, "IN_MAINTENANCE");
    assert_eq!(
        holders(&cluster, &container, &[1, 2, 3, 4, 5], &[]).unwrap(),
        nodes
    );
    admin(&cluster, &format!("datanode recommission {one}"));
    admin(&cluster, &format!("datanode decommission {one}"));
    await_state(&cluster, one, "DECOMMISSIONED");
    holders(&cluster, &container, &[1, 2, 3, 4, 5], &nodes[..1]).unwrap();
    admin(&cluster, &format!("datanode recommission {one}"));
    await_units(&cluster, &container, &[]);
    assert_key(&cluster, STRIPE);

    cluster.succeed(&["sh", "key", "delete", &format!("vol/bucket/{STRIPE}")]);
    await_value(
        &cluster,
        &format!("container info {container}"),
        "/containerInfo/state",
        "DELETED",
    );
}

#[test]
fn a_rebuilt_scm_adopts_units_and_repairs_stripes_and_staged_data_after_two_deaths() {
    let (mut cluster, ids) = start(7, &[]);
    let striped = put(&cluster, STRIPE);
    cluster.kill9(Daemon::Scm);
    for entry in fs::read_dir(cluster.property("ozone.metadata.dirs"))
        .unwrap()
        .flatten()
    {
        if entry.file_name().to_string_lossy().starts_with("scm") && entry.path().is_dir() {
            fs::remove_dir_all(entry.path()).unwrap();
        }
    }
    cluster.succeed(&["scm", "--rebuild", cluster.data_dir(1).to_str().unwrap()]);
    cluster.start_one(Daemon::Scm);
    let units = await_units(&cluster, &striped, &[]);

    let staged = put(&cluster, FILE_SIZE);
    let mut dead = wait_for(TIMEOUT, || holders(&cluster, &staged, &[0; 3], &[]));
    dead.sort_by_key(|id| !units.contains(id));
    let survivor = dead.pop().unwrap();
    for id in &dead {
        cluster.retire_datanode(number(&ids, id));
    }
    put(&cluster, 2 * STRIPE);
    await_units(&cluster, &striped, &dead);
    wait_for(TIMEOUT, || holders(&cluster, &staged, &[0; 3], &dead));
    admin(
        &cluster,
        &format!("datanode decommission --force {}", dead.join(" ")),
    );
    finish_decommission(&cluster, &dead);
    await_value(
        &cluster,
        &format!("container info {staged}"),
        "/containerInfo/state",
        "CLOSED",
    );
    let survivor = Daemon::Datanode(number(&ids, &survivor));
    cluster.kill9(survivor);
    for size in [FILE_SIZE, STRIPE, 2 * STRIPE] {
        assert_key(&cluster, size);
    }
    cluster.start_one(survivor);
}

/// Returns the first block of the key of this size.
fn block_of(cluster: &Daemons, size: usize) -> BlockLocation {
    let info = cluster.succeed(&["sh", "key", "info", &format!("vol/bucket/{size}")]);
    BlockLocation::parse_all(&info).remove(0)
}

#[test]
fn an_old_copy_of_an_open_unit_is_completed_and_fsck_finds_wrong_parity() {
    let (mut cluster, ids) = start(
        5,
        &[
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ],
    );
    let container = put(&cluster, STRIPE);
    let parity = number(&ids, &await_units(&cluster, &container, &[])[4]);
    let (datanode, dir, image) = (
        Daemon::Datanode(parity),
        cluster.data_dir(parity),
        cluster.dir().join("image"),
    );
    cluster.signal(datanode, Signal::SIGSTOP);
    copy_dir(&dir, &image);
    cluster.signal(datanode, Signal::SIGCONT);
    put(&cluster, 2 * STRIPE);
    let block = block_of(&cluster, 2 * STRIPE);
    let file = block.file(&dir).unwrap();
    let written = fs::read(&file).unwrap();
    cluster.kill9(datanode);
    put_back(&image, &dir);
    cluster.start_one(datanode);
    wait_for(TIMEOUT, || {
        fs::read(&file)
            .is_ok_and(|it| it == written)
            .then_some(())
            .ok_or("the unit lacks a block".to_owned())
    });
    cluster.succeed(&["admin", "fsck", "--deep", "--settle", "2m"]);

    // A checksum cannot detect the addition of its own polynomial.
    let mut forged = written.clone();
    for (byte, term) in forged[1 << 20..]
        .iter_mut()
        .zip(0x1_05ec_76f1_u64.to_le_bytes())
    {
        *byte ^= term;
    }
    let unit = fs::File::options().write(true).open(&file).unwrap();
    unit.write_all_at(&forged, 0).unwrap();
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "fsck", "--deep", "--settle", "1s"]);
        let report = String::from_utf8_lossy(&output.stdout);
        (output.status.code() == Some(1)
            && report.contains(&format!("parity of the stripe at offset {STRIPE} ")))
        .then_some(())
        .ok_or(format!("{output:?}"))
    });
    unit.write_all_at(&written, 0).unwrap();
}

#[test]
fn a_default_scheme_needs_its_datanodes_and_one_that_creates_no_unit_is_avoided() {
    let mut cluster = Daemons::new(options(4, SCHEME));
    cluster.start_servers();
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    let create = ["sh", "bucket", "create", "vol/bucket"];
    let refused = format!("{:?}", cluster.ozone(&create));
    assert!(
        refused.contains("needs 5 datanodes, but the cluster has 4"),
        "{refused}"
    );
    let added = cluster.add_datanode();
    cluster.start_one(Daemon::Datanode(added));
    cluster.succeed(&create);

    let mut entries = fs::read_dir(cluster.data_dir(added).join("hdds"))
        .unwrap()
        .flatten();
    let stored = entries
        .find(|it| it.file_name().to_string_lossy().starts_with("CID-"))
        .unwrap()
        .path()
        .join("current");
    fs::create_dir_all(&stored).unwrap();
    fs::write(stored.join("containerDir0"), "").unwrap();
    let create = ["admin", "pipeline", "create", "-t", "EC", "-r", SCHEME];
    wait_for(TIMEOUT, || {
        let output = format!("{:?}", cluster.ozone(&create));
        output
            .contains("4 healthy datanodes")
            .then_some(())
            .ok_or(output)
    });
    let spare = cluster.add_datanode();
    cluster.start_one(Daemon::Datanode(spare));
    put(&cluster, STRIPE);
}

#[test]
#[ignore = "long: make soak"]
fn units_are_balanced_and_too_few_hold_safe_mode_until_they_are_abandoned() {
    let (mut cluster, mut ids) = start(
        5,
        &[
            ("ozone.block.deleting.service.interval", "1s"),
            ("ozone.om.freed.block.grace", "1s"),
        ],
    );
    let sizes = [STRIPE, 2 * STRIPE];
    let containers = sizes.map(|size| {
        let container = put(&cluster, size);
        admin(&cluster, &format!("container close {container}"));
        for n in 0..5 {
            await_value(
                &cluster,
                &format!("container info {container}"),
                &format!("/replicas/{n}/state"),
                "CLOSED",
            );
        }
        container
    });
    let added = cluster.add_datanode();
    cluster.start_one(Daemon::Datanode(added));
    ids.push(uuid(&cluster, added));
    admin(&cluster, "containerbalancer start --threshold 0.00005 -i 1");
    await_value(&cluster, "containerbalancer status", "/movedContainers", 1);
    let [first, second] = containers
        .each_ref()
        .map(|it| await_units(&cluster, it, &[]));
    assert!(first.contains(&ids[5]) || second.contains(&ids[5]));
    for size in sizes {
        assert_key(&cluster, size);
    }

    let dead: Vec<_> = first
        .into_iter()
        .filter(|id| second.contains(id))
        .take(3)
        .collect();
    cluster.kill9(Daemon::Scm);
    for id in &dead {
        cluster.retire_datanode(number(&ids, id));
    }
    cluster.spawn(Daemon::Scm);
    wait_for(TIMEOUT, || {
        let status = format!("{:?}", cluster.ozone(&words("safemode status --verbose")));
        (status.contains("registered datanodes (=3)") && status.contains("[EC] Containers(0 / 2)"))
            .then_some(())
            .ok_or(status)
    });
    admin(&cluster, "safemode exit");
    await_value(&cluster, "container report", "/stats/MISSING", 2);
    assert_admin_refused(
        &cluster,
        &format!("container abandon --force {}", containers[0]),
        &["Start it"],
    );
    admin(
        &cluster,
        &format!("datanode decommission --force {}", dead.join(" ")),
    );
    for (container, size) in containers.iter().zip(sizes) {
        admin(&cluster, &format!("container abandon --force {container}"));
        cluster.succeed(&["sh", "key", "delete", &format!("vol/bucket/{size}")]);
    }
    for container in &containers {
        await_value(
            &cluster,
            &format!("container info {container}"),
            "/containerInfo/state",
            "DELETED",
        );
    }
    finish_decommission(&cluster, &dead);
}

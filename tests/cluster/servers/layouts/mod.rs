//! The on-disk layouts match their documentation, and servers reject data from another cluster or a newer version.

mod disk;

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::content::write_unsplit;
use ozone_tests::corrupt::find;
use ozone_tests::credentials::{assert_certified, own_certificates};
use ozone_tests::refused::FAILED;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, Refused};

use disk::{
    assert_authority, assert_database, assert_dirs, assert_files, assert_keys, assert_raft_log,
    group, properties, replace, sub_authority,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Separate directories, as on a machine with several disks.
const PRODUCTION: &[(&str, &str)] = &[
    ("ozone.metadata.dirs", "{dir}/ozone-metadata"),
    ("ozone.om.db.dirs", "{dir}/om/data"),
    ("ozone.om.ratis.storage.dir", "{dir}/om/ratis"),
    ("ozone.scm.db.dirs", "{dir}/scm/data"),
    ("ozone.scm.ratis.storage.dir", "{dir}/scm/scm-ha"),
];

fn options(properties: &[(&'static str, &'static str)]) -> DaemonOptions {
    DaemonOptions {
        properties: properties.to_vec(),
        ..DaemonOptions::single_replica()
    }
}

#[test]
fn disk_layouts_match_the_documentation() {
    let mut cluster = Daemons::start(options(PRODUCTION));
    write_unsplit(
        &cluster.bucket("vol", "bucket").join("file"),
        &vec![7; 1 << 20],
    )
    .unwrap();
    let servers = ["ozone-metadata/om", "datanode-1/metadata/dn"];
    wait_for(TIMEOUT, || {
        let certificates = |server| own_certificates(&cluster.dir().join(server)).len();
        match servers.map(certificates) {
            [1, 1] => Ok(()),
            found => Err(format!("{found:?} certificates of {servers:?}")),
        }
    });
    cluster.stop_all();
    let dir = cluster.dir();

    let om = dir.join("om");
    assert_dirs(&om.join("data"), &["db.checkpoints", "om.db/snapshots"]);
    assert_database(&om.join("data/om.db"));
    assert_files(&om.join("data"), &["omMetrics"]);
    assert_raft_log(&group(&om.join("ratis")));
    let om_version = properties(&om.join("data/om/current/VERSION"));
    assert_keys(
        &om_version,
        &[
            "cTime",
            "clusterID",
            "layoutVersion",
            "nodeType",
            "omUuid",
            "scmUuid",
        ],
    );

    let scm = dir.join("scm");
    assert_dirs(&scm.join("data"), &["db.checkpoints", "snapshot"]);
    assert_database(&scm.join("data/scm.db"));
    let scm_version = properties(&scm.join("data/scm/current/VERSION"));
    assert_keys(
        &scm_version,
        &["cTime", "clusterID", "layoutVersion", "nodeType", "scmUuid"],
    );
    let cluster_id = &scm_version["clusterID"];
    let scm_group = group(&scm.join("scm-ha"));
    assert_raft_log(&scm_group);
    let uuid = cluster_id.strip_prefix("CID-").expect("CID-<uuid>");
    assert_eq!(scm_group.file_name().unwrap(), uuid);
    assert_authority(&dir.join("ozone-metadata/scm"));

    assert_eq!(
        (
            om_version["nodeType"].as_str(),
            scm_version["nodeType"].as_str()
        ),
        ("OM", "SCM")
    );
    assert_eq!(&om_version["clusterID"], cluster_id);
    assert_eq!(om_version["scmUuid"], scm_version["scmUuid"]);
    let datanode = assert_datanode(&cluster, &scm_version);

    let authority = sub_authority(&dir.join("ozone-metadata/scm"));
    let names = [
        ("om", om_version["omUuid"].as_str(), cluster_id.as_str()),
        ("dn", &datanode, cluster_id),
    ];
    for (server, name) in servers.into_iter().zip(names) {
        assert_certified(&dir.join(server), &authority, name);
    }
}

/// Checks the datanode's layout and returns its id.
fn assert_datanode(cluster: &Daemons, scm: &BTreeMap<String, String>) -> String {
    let hdds = cluster.data_dir(1).join("hdds");
    let version = properties(&hdds.join("VERSION"));
    assert_keys(
        &version,
        &[
            "clusterID",
            "ctime",
            "datanodeUuid",
            "layOutVersion",
            "storageID",
        ],
    );
    assert_eq!(
        (&version["clusterID"], &version["ctime"]),
        (&scm["clusterID"], &scm["cTime"])
    );
    let home = hdds.join(&version["clusterID"]);
    assert_database(&home.join(&version["storageID"]).join("container.db"));
    let containers = home.join("current/containerDir0");
    let container = fs::read_dir(&containers)
        .unwrap()
        .next()
        .expect("a container")
        .unwrap();
    let id = container.file_name().into_string().unwrap();
    assert_files(&container.path(), &[&format!("metadata/{id}.container")]);
    let blocks = find(&container.path().join("chunks"), &|path| {
        path.extension().is_some()
    });
    assert!(
        blocks
            .iter()
            .any(|block| fs::metadata(block).unwrap().len() == 1 << 20),
        "{blocks:?}"
    );
    let metadata = cluster.dir().join("datanode-1/metadata");
    let identity = fs::read_to_string(metadata.join("datanode.id")).unwrap();
    assert!(identity.contains(&version["datanodeUuid"]), "{identity}");
    for group in fs::read_dir(metadata.join("datanode/ratis")).unwrap() {
        assert_raft_log(&group.unwrap().path());
    }
    version["datanodeUuid"].clone()
}

#[test]
fn one_metadata_directory_is_enough_for_om_and_scm() {
    let mut cluster = Daemons::new(options(&[("ozone.metadata.dirs", "{dir}/all")]));
    cluster.start_servers();
    cluster.stop_all();
    let all = cluster.dir().join("all");
    assert_files(&all, &["om/current/VERSION", "scm/current/VERSION"]);
    assert_database(&all.join("om.db"));
    assert_database(&all.join("scm.db"));
    assert_raft_log(&group(&all.join("ratis")));
    assert_raft_log(&group(&all.join("scm-ha")));
    assert_authority(&all.join("scm"));
}

#[test]
fn the_most_specific_directory_of_scm_wins() {
    const METADATA: (&str, &str) = ("hdds.scm.metadata.dirs", "{dir}/scm-metadata");
    let init = |properties: &[(&'static str, &'static str)]| {
        let cluster = Daemons::new(options(properties));
        cluster.succeed(&["scm", "--init"]);
        cluster
    };
    let cluster = init(&[METADATA]);
    let dir = cluster.dir().join("scm-metadata");
    assert_authority(&dir.join("scm"));
    assert_files(&dir, &["scm/current/VERSION"]);
    assert_dirs(&dir, &["scm-ha"]);
    assert!(!cluster.dir().join("metadata").exists());

    let cluster = init(&[
        METADATA,
        ("hdds.scm.ca.location", "{dir}/ca-disk"),
        ("ozone.scm.db.dirs", "{dir}/db-disk"),
    ]);
    assert_authority(&cluster.dir().join("ca-disk/scm"));
    assert_files(&cluster.dir().join("db-disk"), &["scm/current/VERSION"]);
    assert_dirs(&cluster.dir().join("scm-metadata"), &["scm-ha"]);
    assert!(!cluster.dir().join("scm-metadata/scm").exists());
}

#[test]
fn init_is_idempotent() {
    let mut cluster = Daemons::new(options(&[]));
    let version = cluster.dir().join("metadata/scm/current/VERSION");
    let key = cluster.dir().join("metadata/scm/ca/keys/private.pem");
    let first = cluster.succeed(&["scm", "--init"]);
    let before = (properties(&version), fs::read(&key).unwrap());
    assert!(first.contains(&before.0["clusterID"]), "{first}");
    assert_eq!(cluster.succeed(&["scm", "--init"]), first);
    cluster.start_one(Daemon::Scm);
    let om = cluster.succeed(&["om", "--init"]);
    assert_eq!(cluster.succeed(&["om", "--init"]), om);
    assert_eq!((properties(&version), fs::read(&key).unwrap()), before);
    cluster.stop_all();
}

fn assert_refused(refused: &Refused, words: &[&str]) {
    assert_eq!(refused.code, FAILED, "{}", refused.text);
    let last = refused.text.lines().last().unwrap_or_default();
    for word in words {
        assert!(last.contains(word), "no {word:?} in: {}", refused.text);
    }
}

#[test]
fn an_uninitialised_server_suggests_init() {
    let mut cluster = Daemons::new(options(&[]));
    assert_refused(&cluster.refused(Daemon::Scm), &["scm --init"]);
    cluster.succeed(&["scm", "--init"]);
    cluster.start_one(Daemon::Scm);
    assert_refused(&cluster.refused(Daemon::Om), &["om --init"]);
    cluster.stop_all();
}

/// Waits for a server to exit, and returns its exit code and log.
fn ended(cluster: &mut Daemons, server: Daemon) -> Refused {
    let status = wait_for(TIMEOUT, || {
        let ended = cluster.ended(server);
        ended.ok_or_else(|| format!("{server} is still running"))
    });
    Refused {
        code: status.code(),
        text: cluster.log(server),
    }
}

/// A cluster whose datanode has registered once, all stopped.
fn stopped_cluster() -> Daemons {
    let mut cluster = Daemons::new(options(&[]));
    cluster.start_servers();
    cluster.stop_all();
    cluster
}

#[test]
fn newer_layouts_are_refused_with_both_versions() {
    let mut cluster = stopped_cluster();
    let metadata = cluster.dir().join("metadata");
    let data = cluster.data_dir(1);
    let servers = [
        (
            Daemon::Scm,
            metadata.join("scm/current/VERSION"),
            "layoutVersion",
        ),
        (
            Daemon::Om,
            metadata.join("om/current/VERSION"),
            "layoutVersion",
        ),
        (
            Daemon::Datanode(1),
            data.join("hdds/VERSION"),
            "layOutVersion",
        ),
    ];
    for (server, file, key) in servers {
        let known = replace(&file, key, "4711");
        let refused = cluster.refused(server);
        assert_refused(
            &refused,
            &["4711", &format!(" {known}"), file.to_str().unwrap()],
        );
        replace(&file, key, &known);
        // The version was the only reason for the failure.
        cluster.start_one(server);
    }
    cluster.stop_all();
}

#[test]
fn older_layouts_are_refused_with_the_release_that_upgrades_them() {
    let cluster = stopped_cluster();
    for (server, name, oldest) in [(Daemon::Om, "om", 17), (Daemon::Scm, "scm", 9)] {
        let file = cluster
            .dir()
            .join(format!("metadata/{name}/current/VERSION"));
        replace(&file, "layoutVersion", &(oldest - 1).to_string());
        let versions = format!("is {}, but this release needs layout {oldest}", oldest - 1);
        let words = ["release 0.5.0", &versions, file.to_str().unwrap()];
        assert_refused(&cluster.refused(server), &words);
        assert_refused(&Refused::from(&cluster.ozone(&[name, "--init"])), &words);
    }
}

#[test]
fn a_backup_of_an_older_layout_is_refused_and_replaces_nothing() {
    let mut cluster = Daemons::new(options(&[("ozone.backup.dir", "{dir}/backups")]));
    cluster.start_servers();
    cluster.succeed(&["sh", "volume", "create", "earlier"]);
    let file = cluster.dir().join("metadata/om/current/VERSION");
    let own = properties(&file)["layoutVersion"].clone();
    // An OM rewrites this file after its start, and may so undo the change.
    let later = (0..).map(|n| format!("later{n}")).find(|volume| {
        let edited = file.with_extension("edited");
        fs::copy(&file, &edited).unwrap();
        replace(&edited, "layoutVersion", "13");
        fs::rename(edited, &file).unwrap();
        cluster.succeed(&["admin", "backup", "create"]);
        cluster.succeed(&["sh", "volume", "create", volume]);
        cluster.kill9(Daemon::Om);
        let has_lasted = replace(&file, "layoutVersion", &own) == "13";
        if !has_lasted {
            cluster.start_one(Daemon::Om);
        }
        has_lasted
    });
    let restore = cluster.ozone(&["admin", "backup", "restore", "om"]);
    // No host has this address, so a setup that accepts the backup fails for that reason, and starts no servers.
    let host = tempfile::tempdir().unwrap();
    let init = Command::new(binary())
        .args(["init", "--address=192.0.2.1", "--dir=state", "--restore"])
        .arg(cluster.dir().join("backups"))
        .env("OZONE_CONF_DIR", host.path())
        .current_dir(&host)
        .output()
        .unwrap();
    for output in [restore, init] {
        assert_refused(
            &Refused::from(&output),
            &["layoutVersion is 13", "release 0.4.0"],
        );
    }
    assert_eq!(fs::read_dir(&host).unwrap().count(), 0);
    cluster.start_one(Daemon::Om);
    cluster.succeed(&["sh", "volume", "info", &later.unwrap()]);
    cluster.stop_all();
}

#[test]
fn a_server_of_another_cluster_is_refused_with_both_ids() {
    let mut home = stopped_cluster();
    let ours = properties(&home.dir().join("metadata/scm/current/VERSION"));
    let mut other = Daemons::new(options(&[]));
    other.succeed(&["scm", "--init"]);
    other.start_one(Daemon::Scm);
    let theirs = properties(&other.dir().join("metadata/scm/current/VERSION"));
    let ids = [ours["clusterID"].as_str(), theirs["clusterID"].as_str()];
    assert_ne!(ids[0], ids[1]);
    home.copy_properties_from(
        &other,
        &[
            "ozone.scm.datanode.address",
            "ozone.scm.block.client.address",
        ],
    );
    assert_refused(&home.refused(Daemon::Datanode(1)), &ids);
    let init = home.ozone(&["om", "--init"]);
    assert_refused(&Refused::from(&init), &ids);
    home.spawn(Daemon::Om);
    assert_refused(&ended(&mut home, Daemon::Om), &ids);
    other.stop_all();
}

#[test]
fn an_om_that_meets_the_scm_of_another_cluster_later_stops_with_both_ids() {
    let mut home = stopped_cluster();
    let mut other = Daemons::new(options(&[]));
    other.succeed(&["scm", "--init"]);
    home.copy_properties_from(&other, &["ozone.scm.block.client.address"]);
    // Reads do not need SCM, so the OM starts without it.
    home.start_one(Daemon::Om);
    other.start_one(Daemon::Scm);
    let version =
        |cluster: &Daemons| properties(&cluster.dir().join("metadata/scm/current/VERSION"));
    let [ours, theirs] = [&home, &other].map(version);
    let refused = ended(&mut home, Daemon::Om);
    assert_refused(&refused, &[&ours["clusterID"], &theirs["clusterID"]]);
    other.stop_all();
}

#[test]
fn a_datanode_of_a_cluster_formatted_at_another_time_is_refused_with_both_times() {
    let mut home = stopped_cluster();
    let ours = properties(&home.dir().join("metadata/scm/current/VERSION"));
    let mut again = Daemons::new(options(&[]));
    // Reformatting with the same cluster id invalidates the datanode's data.
    again.succeed(&["scm", "--init", "--clusterid", &ours["clusterID"]]);
    again.start_one(Daemon::Scm);
    let theirs = properties(&again.dir().join("metadata/scm/current/VERSION"));
    assert_eq!(ours["clusterID"], theirs["clusterID"]);
    home.copy_properties_from(&again, &["ozone.scm.datanode.address"]);
    assert_refused(
        &home.refused(Daemon::Datanode(1)),
        &[&ours["cTime"], &theirs["cTime"]],
    );
    again.stop_all();
}

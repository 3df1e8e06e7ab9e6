//! The long tests of [`crate::operations`].

use std::fs;

use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::shell::parse_key;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::{Value, json};

use crate::fixture::{Api, TIMEOUT, secure_daemons};
use crate::operations::{await_health, rows};
use crate::sign_in::{USER, act, as_tool, sign_in};

#[test]
fn an_administrator_signs_in_without_a_quorum_and_finds_the_events_from_before_a_restart() {
    let mut daemons = secure_daemons(3);
    let dir = daemons.dir().join("recon-state");
    daemons.set("ozone.recon.db.dir", dir.to_str().unwrap());
    let bundle = format!("{}/recon.pem", daemons.dir().display());
    daemons.succeed(&["admin", "cert", "recon", &bundle]);
    let as_recon = format!("--set=ozone.security.client.certificate.file={bundle}");
    let [of_user, deleted, key] = [USER, "root", "root"]
        .map(|user| parse_key(&daemons.succeed(&["s3", "createkey", "--console", "-u", user])));
    daemons.spawn_with(Daemon::Recon, &[&as_recon]);
    let await_file = |name: &str, part: &str, wanted: bool| {
        wait_for(TIMEOUT, || {
            let text =
                fs::read_to_string(dir.join("state").join(name)).map_err(|it| it.to_string())?;
            assert!(!text.contains(&key[1]));
            (text.contains(part) == wanted).then_some(()).ok_or(text)
        });
    };
    await_file("administrators.json", &deleted[0], true);
    daemons.succeed(&["s3", "deletekey", &deleted[0]]);
    await_file("administrators.json", &deleted[0], false);
    daemons.succeed(&["admin", "backup", "create"]);

    daemons.kill9(Daemon::OmNode(1));
    daemons.signal(Daemon::OmNode(2), Signal::SIGSTOP);
    await_file("events.json", "no_leader", true);
    daemons.kill9(Daemon::Recon);
    daemons.spawn_with(Daemon::Recon, &[&as_recon]);
    let guest = Api::of_daemons(&daemons);
    await_health(guest.port, 503);
    let root = sign_in(&guest, &key);
    root.until("findings", |it| it["findings"][0]["rule"] == "no_leader");
    let events = root.get("events");
    let before = rows(&events)
        .iter()
        .skip_while(|it| it["source"] != "recon");
    assert!(
        before.clone().any(|it| it["source"] == "no_leader"),
        "{events}"
    );
    assert_eq!(before.filter(|it| it["source"] == "recon").count(), 2);
    root.until("backups", |servers| {
        let states = rows(servers).iter().map(|it| it["state"].as_str().unwrap());
        states.eq(["UNKNOWN", "UNKNOWN", "CURRENT", "CURRENT"])
    });
    let certificates = root.get("certificates");
    let of_oms = rows(&certificates["certificates"])
        .iter()
        .filter(|it| it["role"] == "om");
    assert_eq!(of_oms.count(), 3, "{certificates}");

    assert_eq!(root.status("namespace/summary?path=/"), 503);
    assert_eq!(act(&root, &json!({ "action": "startReplication" })), 503);
    std::thread::scope(|scope| {
        for other in [of_user, deleted, [key[0].clone(), "wrong".to_owned()]] {
            let tool = as_tool(&guest, &other);
            scope.spawn(move || assert_eq!(tool.status("findings"), 503));
        }
    });

    daemons.signal(Daemon::OmNode(2), Signal::SIGCONT);
    daemons.start_one(Daemon::OmNode(1));
    root.get("namespace/summary?path=/");
    root.until("events", |events| {
        let newest = rows(events).iter().find(|it| it["source"] == "no_leader");
        newest.unwrap()["severity"].is_null()
    });
}

#[test]
fn the_console_has_replicas_percentiles_and_the_free_space_of_df() {
    let mut daemons = Daemons::start(DaemonOptions::default());
    daemons.start_one(Daemon::Recon);
    let (api, bucket) = (Api::of_daemons(&daemons), daemons.bucket("vol", "bucket"));
    write_durably(&bucket.join("file"), &bytes(1, 1 << 20)).unwrap();
    let datanodes = api.until("datanodes", |it| rows(&it["datanodes"]).len() == 3);
    api.until("containers", |page| {
        rows(&page["data"]["containers"]).iter().any(|container| {
            let has_replica = |node: &Value| {
                rows(&container["replicas"])
                    .iter()
                    .any(|it| it["datanodeAddress"] == node["address"])
            };
            rows(&datanodes["datanodes"])
                .iter()
                .filter(|node| has_replica(node))
                .count()
                == 3
        })
    });
    api.until("accounting", |space| {
        let df = statvfs(&bucket).unwrap();
        let available = df.blocks_available() * df.fragment_size();
        space["usable"]
            .as_u64()
            .is_some_and(|usable| usable.abs_diff(available) < available / 20)
    });
    api.until("live", |live| {
        write_durably(&bucket.join("small"), b"text").unwrap();
        let [median, high] =
            ["p50LatencyMs", "p99LatencyMs"].map(|name| live["rates"]["total"][name].as_f64());
        median > Some(0.0) && median < high
    });
}

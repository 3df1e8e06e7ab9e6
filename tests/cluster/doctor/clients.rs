//! Mounts that are silent, and clients that wait for others.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ozone_tests::content::write_durably;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, http};
use serde_json::Value;

use crate::fixture::{Background, KEY, TIMEOUT};

/// Writes to a file until it is killed, and prints a line once it has begun.
pub(crate) const WRITER: &str = "
import os, sys
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
os.write(file, b'x')
print(flush=True)
while True: os.pwrite(file, bytes(1 << 18), 0)
";

/// Starts a cluster in which only an operator evicts.
pub(crate) fn without_timeout(options: ClusterOptions) -> Cluster {
    Cluster::start(options.evicting_after(Duration::from_secs(36_000)))
}

/// Starts a process that locks a file, and then prints a line.
fn lock(file: &Path) -> Background {
    let mut flock = Command::new("flock");
    flock
        .arg("--no-fork")
        .arg(file)
        .args(["sh", "-c", "echo; read -r _"]);
    Background::start(flock)
}

#[test]
fn a_wait_for_a_lock_names_the_process_that_holds_it() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let key = format!("{vol}/bucket/key");
    let (doctor, second) = (cluster.doctor(), cluster.mount_again());
    write_durably(&cluster.bucket(&vol, "bucket").join("key"), b"").unwrap();
    let mut holder = lock(&cluster.mountpoint().join(&key));
    holder.await_output();
    let mut waiter = lock(&second.path().join(&key));
    let process = format!("Process {} holds it", holder.pid());
    let found = doctor.finds(
        "lock_wait",
        &[second.path().to_str().unwrap(), &key, &process],
    );
    assert!(
        found
            .command
            .starts_with(&format!("ps -fp {} ", holder.pid()))
    );
    drop(holder);
    waiter.await_output();
    doctor.clears("lock_wait");
}

#[test]
fn an_operator_finds_and_evicts_the_holder_of_a_lock_and_an_event_names_the_file() {
    let cluster = without_timeout(ClusterOptions {
        recon: true,
        ..ClusterOptions::single_replica()
    });
    let second = cluster.mount_again();
    write_durably(&cluster.bucket("vol", "bucket").join("key"), b"").unwrap();
    let mut holder = lock(&second.path().join(KEY));
    holder.await_output();
    let mut waiter = lock(&cluster.mountpoint().join(KEY));
    let held = format!("process {} has a write lock on /{KEY}", holder.pid());
    let place = second.path().to_str().unwrap();
    wait_for(TIMEOUT, || {
        let text = cluster.succeed(&["client", "list"]);
        let own = text.split("Session ").find(|it| it.contains(place));
        let waits = format!("for a lock on /{KEY}");
        let is_complete = own.is_some_and(|it| it.contains(&held) && it.contains(&waits));
        is_complete.then_some(()).ok_or(text)
    });

    let listing = cluster.succeed(&["client", "list", "--json"]);
    let session =
        serde_json::from_str::<Value>(&listing).unwrap()["locks"][0]["session"].to_string();
    let evicted = cluster.succeed(&["client", "evict", &session]);
    assert!(evicted.contains(place), "{evicted}");
    waiter.await_output();
    wait_for(TIMEOUT, || {
        let (_, text) = http::get(cluster.recon_port(), "/api/v1/events")?;
        let events: Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
        let mut events = events.as_array().into_iter().flatten();
        let event = events.find(|it| it["source"] == "eviction");
        let event = event.ok_or(text)?["text"].to_string();
        assert!(event.contains(place) && event.contains(KEY), "{event}");
        Ok(())
    });
    let again = cluster.ozone(&["client", "evict", &session]);
    let error = String::from_utf8_lossy(&again.stderr);
    assert!(error.contains("no client has the session"), "{again:?}");
}

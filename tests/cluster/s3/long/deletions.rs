//! Deletions share the OM's commands, and still have their own outcomes.

use std::fs;

use ozone_tests::s3::{Response, S3};
use ozone_tests::{Cluster, ClusterOptions};

const KEYS: u64 = 400;

fn delete_list(s3: &S3, keys: impl Iterator<Item = String>) -> Response {
    let items = keys.map(|key| format!("<Object><Key>{key}</Key></Object>"));
    let body = format!("<Delete>{}</Delete>", items.collect::<String>());
    s3.call_with_query("POST", ("/bucket", &[("delete", "")]), body.as_bytes())
}

fn commands(cluster: &Cluster) -> u64 {
    cluster.om_requests("DeleteObjects") + cluster.om_requests("DeleteKey")
}

fn key(n: u64) -> String {
    format!("top/{}/{n}", n % 7)
}

fn fill(cluster: &Cluster) -> S3 {
    let s3 = S3::of(cluster, "root");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    for n in 0..KEYS {
        let put = s3.call("PUT", &format!("/bucket/{}", key(n)), b"content");
        assert_eq!(put.status, 200);
    }
    s3
}

#[test]
fn a_list_of_keys_takes_few_commands_and_a_mount_sees_it_at_once() {
    let cluster = Cluster::start(ClusterOptions::with_fso_buckets());
    let s3 = fill(&cluster);
    let bucket = cluster.mountpoint().join("s3v/bucket");
    let open = fs::File::open(bucket.join(key(0))).unwrap();
    assert!((0..KEYS).all(|n| bucket.join(key(n)).exists()));
    let missing = ["top/absent".to_owned(), key(1)];
    let deleted = delete_list(&s3, (0..KEYS).map(key).chain(missing));
    assert_eq!(deleted.text.matches("<Deleted>").count() as u64, KEYS + 2);
    assert!(commands(&cluster) <= KEYS / 4, "{}", commands(&cluster));
    assert!((0..KEYS).all(|n| !bucket.join(key(n)).exists()));
    assert_eq!(fs::read_dir(&bucket).unwrap().count(), 0);
    assert_eq!(std::io::read_to_string(open).unwrap(), "content");
}

#[test]
fn concurrent_deletions_share_commands_and_survive_a_kill() {
    const CLIENTS: u64 = 16;
    let mut cluster = Cluster::start(ClusterOptions::default());
    let mut s3 = fill(&cluster);
    let delete = |n| {
        s3.call("DELETE", &format!("/bucket/{}", key(n)), b"")
            .status
    };
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let own = (0..KEYS).filter(move |n| n % CLIENTS == client);
            scope.spawn(|| own.for_each(|n| assert_eq!(delete(n), 204)));
        }
    });
    assert!(commands(&cluster) < KEYS);
    cluster.kill9();
    cluster.restart();
    s3.update_endpoint(&cluster);
    assert!(!s3.call("GET", "/bucket", b"").text.contains("<Key>"));
}

#[test]
fn a_refused_key_does_not_fail_the_others_of_its_batch() {
    let cluster = Cluster::start(ClusterOptions::with_fso_buckets());
    let s3 = fill(&cluster);
    let name = |n| match n == KEYS / 2 {
        true => ".snapshot/old/key".to_owned(),
        false => key(n),
    };
    let deleted = delete_list(&s3, (0..KEYS).map(name));
    assert_eq!(deleted.text.matches("<Error>").count(), 1);
    let left = s3.call("GET", "/bucket", b"");
    assert_eq!(left.text.matches("<Key>").count(), 1);
    assert_eq!(left.element("Key"), key(KEYS / 2));
}

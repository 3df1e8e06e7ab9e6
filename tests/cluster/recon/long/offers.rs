//! The grants of a bucket, and the buckets and actions that the console offers.

use std::fs;

use ozone_tests::Cluster;
use serde_json::{Value, json};

use crate::fixture::{Api, with_recon};
use crate::sign_in::{act, sign_in};

fn run(cluster: &Cluster, line: &str) {
    cluster.succeed(&Vec::from_iter(line.split(' ')));
}

fn document(statement: &Value) -> String {
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

fn attach(cluster: &Cluster, name: &str, [effect, action, keys]: [&str; 3], holder: &str) {
    let resource = ["arn:aws:s3:::data", &format!("arn:aws:s3:::data/{keys}")];
    let file = cluster.scratch().join(name);
    let statement = json!({ "Effect": effect, "Action": action, "Resource": resource });
    fs::write(&file, document(&statement)).unwrap();
    run(cluster, &format!("policy set {name} {}", file.display()));
    run(cluster, &format!("policy attach {name} {holder}"));
}

#[test]
fn the_console_lists_each_grant_of_a_bucket_and_offers_only_usable_buckets_and_actions() {
    let cluster = with_recon(1, &["ozone.security.enabled=true"]);
    for user in ["ann", "bo", "cy", "di", "ed", "fay"] {
        run(
            &cluster,
            &format!("user add {user} --bucket of-{user} --no-certificate"),
        );
    }
    run(&cluster, "group add team ann bo --bucket data");
    run(&cluster, "sh prefix addacl -a user:cy:rl s3v/data/logs/");
    attach(
        &cluster,
        "keep",
        ["Deny", "s3:DeleteObject", "kept*"],
        "--group team",
    );
    attach(&cluster, "out", ["Deny", "s3:*", "*"], "--user bo");
    attach(
        &cluster,
        "unread",
        ["Deny", "s3:GetObject", "*"],
        "--user fay",
    );
    let visit = |user| sign_in(&Api::of(&cluster), &cluster.create_key(user));
    let root = visit("root");
    let policy = document(&json!({
        "Effect": "Allow", "Principal": { "AWS": ["bo", "di", "ed"] },
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*",
    }));
    let action = json!({ "action": "setPolicy", "path": "/s3v/data", "document": policy });
    assert_eq!(act(&root, &action), 200);
    for key in ["free", "kept"] {
        let path = format!("file?path=/s3v/data/{key}");
        assert_eq!(root.send("PUT", &path, "text").status, 200);
    }
    run(&cluster, "user disable ed");

    let listed = root.get("people/grantees?path=/s3v/data");
    let rows = listed["grantees"].as_array().unwrap();
    let text = |row: &Value, field: &str| row[field].as_str().unwrap().to_owned();
    for (name, rule, refusal) in [
        ("user root", "Owns the bucket", ""),
        ("group team", "Policy ", ""),
        ("user cy", "of the prefix logs/", ""),
        ("user di", "Bucket policy: getobject on *", ""),
        ("user bo", "Bucket policy", "the policy out denies it"),
        ("user ed", "Bucket policy", "disabled"),
    ] {
        let is_meant = |row: &&Value| row["name"] == name && text(row, "rule").contains(rule);
        let shown = rows.iter().find(is_meant).map(|row| text(row, "refusal"));
        let fits = |it: String| it.contains(refusal) && it.is_empty() == refusal.is_empty();
        assert!(shown.is_some_and(fits), "{name}: {listed}");
    }
    let is_denial = |row: &Value| row["name"] == "user fay" || text(row, "rule").contains("keep");
    assert!(!rows.iter().any(is_denial), "{listed}");

    let offers = |api: &Api, path: &str| {
        let page = api.get(&format!("browse?path={path}"));
        let entries = page["entries"].as_array().unwrap().iter();
        Value::from_iter(entries.map(|it| (text(it, "name"), it["denied"].clone())))
    };
    let ann = visit("ann");
    assert_eq!(ann.status("people/grantees?path=/s3v/data"), 403);
    assert_eq!(
        offers(&ann, "/s3v"),
        json!({ "data": ["DeleteBucket"], "of-ann": null })
    );
    assert_eq!(
        offers(&ann, "/s3v/data"),
        json!({ "free": null, "kept": ["DeleteObject"] })
    );
    assert_eq!(offers(&visit("fay"), "/s3v"), json!({ "of-fay": null }));
    assert!(offers(&visit("cy"), "/s3v").get("data").is_some());
}

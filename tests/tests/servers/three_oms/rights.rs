//! Groups, roles and named policies, whichever OM leads.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

use nix::unistd::User;
use ozone_tests::content;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

use super::*;

/// Two accounts of every Debian system, a user without an account, and a role.
const PEOPLE: [&str; 4] = ["games", "sync", "ann", ROLE];
const ROLE: &str = "job";
const GROUPS: [&str; 2] = ["red", "blue"];
const POLICIES: [&str; 3] = ["p0", "p1", "p2"];
/// The modes let everyone read the first bucket, and only root the second.
const KEYS: [&str; 4] = ["open/a", "open/b", "closed/a", "closed/b"];
/// Each resource, with the keys that it matches.
const RESOURCES: [(&str, &[&str]); 5] = [
    ("open/*", &["open/a", "open/b"]),
    ("cl?sed/*", &["closed/a", "closed/b"]),
    ("*/a", &["open/a", "closed/a"]),
    ("closed/b", &["closed/b"]),
    ("open-too/*", &[]),
];
const WITH_ACLS: [(&str, &str); 2] = [
    ("ozone.acl.enabled", "true"),
    ("ozone.client.follower.read.enabled", "true"),
];

fn run(cluster: &Daemons, line: &str) -> String {
    println!("{line}");
    cluster.succeed(&Vec::from_iter(line.split(' ')))
}

/// Any failure must be a refusal.
fn is_allowed(output: &Output) -> bool {
    let error = String::from_utf8_lossy(&output.stderr);
    let is_refusal = error.contains("PERMISSION_DENIED") || error.contains("Permission denied");
    assert!(output.status.success() || is_refusal, "{error}");
    output.status.success()
}

fn may(cluster: &Daemons, user: &str, line: &str) -> bool {
    let mut command = cluster.command(&Vec::from_iter(line.split(' ')));
    is_allowed(&command.env("HADOOP_USER_NAME", user).output().unwrap())
}

fn fill(cluster: &mut Daemons) {
    cluster.start_one(Daemon::Mount);
    let script = "mkdir -p s3v/open s3v/closed && cd s3v && for b in *; do echo x | tee $b/a $b/b; done \
        && chmod 755 . open && chmod 644 open/* && chmod 700 closed && chmod 600 closed/* && sync */*";
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-c", script])
        .current_dir(cluster.mountpoint())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    fs::set_permissions(
        cluster.dir(),
        std::os::unix::fs::PermissionsExt::from_mode(0o755),
    )
    .unwrap();
}

#[derive(Default, Debug)]
struct Model {
    /// Pairs of a group and a member.
    members: BTreeSet<(&'static str, &'static str)>,
    /// Pairs of a policy and its holder.
    attached: BTreeSet<(&'static str, &'static str)>,
    /// Whether each policy denies, and its keys.
    policies: BTreeMap<&'static str, (bool, &'static [&'static str])>,
    disabled: BTreeSet<&'static str>,
}

impl Model {
    fn may_read(&self, user: &'static str, key: &str) -> bool {
        let held = self
            .attached
            .iter()
            .filter(|(_, holder)| *holder == user || self.members.contains(&(*holder, user)));
        let about = held
            .map(|(policy, _)| self.policies[policy])
            .filter(|(_, keys)| keys.contains(&key));
        let denials = Vec::from_iter(about.map(|(denies, _)| denies));
        !self.disabled.contains(user)
            && !denials.contains(&true)
            && (!denials.is_empty() || key.starts_with("open/"))
    }
}

/// Adds `item` or removes it. Returns whether it was added.
fn toggle<T: Ord + Copy>(set: &mut BTreeSet<T>, item: T) -> bool {
    !set.remove(&item) && set.insert(item)
}

fn noun(name: &str) -> &'static str {
    match name {
        ROLE => "role",
        _ if GROUPS.contains(&name) => "group",
        _ => "user",
    }
}

#[test]
fn each_change_of_rights_binds_the_next_request_under_every_leader() {
    let mut cluster = start(&WITH_ACLS, 3);
    fill(&mut cluster);
    for line in [
        "user add ann --no-certificate",
        "role add job",
        "group add red",
        "group add blue",
    ] {
        run(&cluster, line);
    }
    let (mut rng, mut model, mut seen) = (content::rng(), Model::default(), BTreeSet::new());
    let holders = [&PEOPLE[..], &GROUPS, &GROUPS].concat();
    for step in 0..content::number("STEPS", 60) {
        let (user, group) = (
            *PEOPLE.choose(&mut rng).unwrap(),
            *GROUPS.choose(&mut rng).unwrap(),
        );
        let missing = POLICIES.iter().find(|it| !model.policies.contains_key(*it));
        let policy = *missing.or(POLICIES.choose(&mut rng)).unwrap();
        let change = *[
            "set", "member", "member", "attach", "attach", "attach", "disable",
        ]
        .choose(&mut rng)
        .unwrap();
        let line = if missing.is_some() || change == "set" {
            let (denies, (resource, keys)) = (
                *[true, false].choose(&mut rng).unwrap(),
                *RESOURCES.choose(&mut rng).unwrap(),
            );
            let effect = if denies { "Deny" } else { "Allow" };
            let statement = json!({"Effect": effect, "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{resource}")});
            let file = cluster.dir().join("policy.json");
            fs::write(&file, json!({ "Statement": statement }).to_string()).unwrap();
            model.policies.insert(policy, (denies, keys));
            format!("policy set {policy} {}", file.display())
        } else if change == "member" {
            let verb = if toggle(&mut model.members, (group, user)) {
                "join"
            } else {
                "leave"
            };
            format!("group {verb} {group} {user}")
        } else if change == "attach" {
            let holder = *holders.choose(&mut rng).unwrap();
            let verb = if toggle(&mut model.attached, (policy, holder)) {
                "attach"
            } else {
                "detach"
            };
            format!("policy {verb} {policy} --{} {holder}", noun(holder))
        } else {
            let user = model.disabled.first().copied().unwrap_or(user);
            let verb = if toggle(&mut model.disabled, user) {
                "disable"
            } else {
                "enable"
            };
            format!("{} {verb} {user}", noun(user))
        };
        run(&cluster, &line);
        if step % 10 == 9 {
            transfer(&cluster, cluster.om_leader() % 3 + 1);
        }
        // The mount has cached the guards of each user in the last round.
        for user in PEOPLE {
            let key = *KEYS.choose(&mut rng).unwrap();
            let (expected, what) = (
                model.may_read(user, key),
                format!("{user} reads {key} in {model:?}"),
            );
            seen.insert(expected);
            if let Some(account) = User::from_name(user)
                .unwrap()
                .filter(|_| PEOPLE[..2].contains(&user))
            {
                let mut cat = Command::new("cat");
                cat.arg(cluster.mountpoint().join("s3v").join(key))
                    .uid(account.uid.as_raw())
                    .gid(account.gid.as_raw());
                assert_eq!(
                    is_allowed(&cat.output().unwrap()),
                    expected && key.starts_with("open/"),
                    "mount: {what}"
                );
            }
            // A role acts only through the keys of an issuer.
            assert_eq!(
                may(&cluster, user, &format!("sh key cat s3v/{key}")),
                expected && user != ROLE,
                "shell: {what}"
            );
            let told =
                cluster.succeed(&["user", "explain", user, &format!("s3://{key}"), "--json"]);
            let told: Value = serde_json::from_str(&told).unwrap();
            assert_eq!(told["verdicts"][0]["allowed"], expected, "{told}: {what}");
        }
    }
    assert_eq!(seen.len(), 2);
    cluster.assert_equal_oms();
}

#[test]
fn the_groups_and_administrators_of_most_hosts_count_under_every_leader() {
    let mut cluster = start(&WITH_ACLS, 3);
    fill(&mut cluster);
    let (all, dir) = (
        fs::read_to_string("/etc/group").unwrap(),
        cluster.dir().to_owned(),
    );
    let set_team = |om: usize, members: &str| {
        fs::write(
            dir.join(format!("group{om}")),
            format!("{all}team:x:47120:{members}\n"),
        )
        .unwrap();
    };
    for om in 1..=3 {
        set_team(om, "games");
        cluster.stop(Daemon::OmNode(om));
        let own = cluster.om_command(
            om,
            if om == 3 {
                &["--set", "ozone.administrators=sync"]
            } else {
                &[]
            },
        );
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "sh",
            "-c",
            r#"mount --bind "$0" /etc/group && exec "$@""#,
        ]);
        command
            .arg(dir.join(format!("group{om}")))
            .arg(own.get_program())
            .args(own.get_args());
        cluster.spawn_command(Daemon::OmNode(om), command);
        transfer(&cluster, om);
    }
    run(&cluster, "group add team --of-hosts --bucket closed");
    let under_each_leader = |expected: bool| {
        for om in 1..=3 {
            transfer(&cluster, om);
            assert_eq!(
                may(&cluster, "games", "sh key cat s3v/closed/a"),
                expected,
                "om{om}"
            );
            assert!(!may(&cluster, "sync", "sh key cat s3v/closed/a"), "om{om}");
        }
    };
    set_team(1, "");
    under_each_leader(true);
    set_team(2, "");
    let differences = run(&cluster, "user sync games");
    assert!(
        differences.contains("team (47120)] at om3") && differences.contains("sync] at om3"),
        "{differences}"
    );
    assert!(!may(&cluster, "games", "sh key cat s3v/closed/a"));
    under_each_leader(false);

    // A new group of the hosts gets nothing from a stored one of its name.
    run(&cluster, "group add crew --bucket closed");
    for om in 1..=3 {
        set_team(om, "\ncrew:x:47121:games");
    }
    run(&cluster, "user sync games");
    assert!(!may(&cluster, "games", "sh key cat s3v/closed/a"));
}

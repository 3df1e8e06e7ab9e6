//! Groups, roles and named policies, whichever OM leads.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use nix::unistd::User;
use ozone_tests::cluster::binary;
use ozone_tests::content;
use ozone_tests::s3::{Gateway, Request, S3};
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};
use std::fs;

use crate::three_oms::{TIMEOUT, refusal, start, transfer};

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

/// The keys of [`PEOPLE`] at one gateway.
struct Keys {
    gateway: Gateway,
    /// A token for the role.
    token: String,
    /// The last key of the role, with its session token.
    issued: Option<(S3, String)>,
}

impl Keys {
    fn new(cluster: &Daemons) -> Self {
        let gateway = Gateway::start(cluster, "root");
        for user in PEOPLE.into_iter().filter(|it| *it != ROLE) {
            cluster.succeed(&["s3", "setsecret", "-u", user, "-s", &gateway.s3.secret]);
        }
        let paths = [binary(), cluster.site_file(), cluster.dir().to_owned()];
        let [binary, site, dir] = paths.each_ref().map(|it| it.to_str().unwrap());
        let arguments = [binary, site, dir, "token_of_job"];
        gateway.s3.script_with("sign_in.py", &arguments);
        let mut keys = Self {
            gateway,
            token: fs::read_to_string(cluster.dir().join("token")).unwrap(),
            issued: None,
        };
        keys.exchange();
        keys
    }

    /// Keeps the earlier key if the role is disabled.
    fn exchange(&mut self) {
        let query = [
            ("Action", "AssumeRoleWithWebIdentity"),
            ("RoleArn", "arn:aws:iam:::role/job"),
            ("WebIdentityToken", &self.token),
        ];
        let reply = self.gateway.s3.send(&Request {
            method: "POST",
            path: "/".to_owned(),
            query: query.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            ..Request::default()
        });
        if reply.status == 200 {
            let s3 = S3 {
                id: reply.element("AccessKeyId").to_owned(),
                secret: reply.element("SecretAccessKey").to_owned(),
                ..self.gateway.s3.clone()
            };
            self.issued = Some((s3, reply.element("SessionToken").to_owned()));
        }
    }

    fn may_read(&self, user: &str, key: &str) -> bool {
        let path = format!("/{key}");
        let reply = if user == ROLE {
            let (s3, token) = self.issued.as_ref().unwrap();
            s3.call_with_headers(("GET", &path, &[]), &[("x-amz-security-token", token)], b"")
        } else {
            let s3 = S3 {
                id: user.to_owned(),
                ..self.gateway.s3.clone()
            };
            s3.call("GET", &path, b"")
        };
        assert!([200, 403].contains(&reply.status), "{reply:?}");
        reply.status == 200
    }
}

/// Makes a random change in the model, and returns its command. A policy is written to `dir`.
fn change(model: &mut Model, rng: &mut impl rand::RngExt, dir: &Path) -> String {
    let holders = [&PEOPLE[..], &GROUPS, &GROUPS].concat();
    let (user, group) = (*PEOPLE.choose(rng).unwrap(), *GROUPS.choose(rng).unwrap());
    let missing = POLICIES.iter().find(|it| !model.policies.contains_key(*it));
    let policy = *missing.or(POLICIES.choose(rng)).unwrap();
    let change = *[
        "set", "member", "member", "attach", "attach", "attach", "disable",
    ]
    .choose(rng)
    .unwrap();
    if missing.is_some() || change == "set" {
        let (denies, (resource, keys)) = (
            *[true, false].choose(rng).unwrap(),
            *RESOURCES.choose(rng).unwrap(),
        );
        let effect = if denies { "Deny" } else { "Allow" };
        let statement = json!({"Effect": effect, "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{resource}")});
        let file = dir.join("policy.json");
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
        let holder = *holders.choose(rng).unwrap();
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
    let mut keys = Keys::new(&cluster);
    let (mut rng, mut model, mut seen) = (content::rng(), Model::default(), BTreeSet::new());
    for step in 0..content::number("STEPS", 60) {
        let line = change(&mut model, &mut rng, cluster.dir());
        run(&cluster, &line);
        if line == "role enable job" {
            keys.exchange();
        }
        if step % 30 == 29 {
            let leader = Daemon::OmNode(cluster.om_leader());
            cluster.kill9(leader);
            cluster.start_one(leader);
        } else if step % 10 == 9 {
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
            assert_eq!(keys.may_read(user, key), expected, "S3: {what}");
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

/// Gives each OM a user database of its own, in a directory.
struct Hosts(PathBuf);

impl Hosts {
    /// Sets the lines that an OM has in `/etc/FILE` beyond those of this host.
    fn set(&self, om: usize, file: &str, lines: &str) {
        let all = fs::read_to_string(format!("/etc/{file}")).unwrap();
        // The OM may read meanwhile, and must not find an empty file.
        let mut own = fs::File::options();
        let own = own.write(true).create(true).truncate(false);
        let mut own = own.open(self.0.join(format!("{file}{om}"))).unwrap();
        own.write_all(format!("{all}{lines:\n<200}\n").as_bytes())
            .unwrap();
    }

    fn restart(&self, cluster: &mut Daemons, om: usize, args: &[&str]) {
        self.set(om, "passwd", "");
        self.set(om, "group", "");
        cluster.stop(Daemon::OmNode(om));
        let own = cluster.om_command(om, args);
        let script = format!(
            r#"for it in passwd group; do mount --bind "$0/${{it}}{om}" /etc/$it || exit; done; exec "$@""#
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script]).arg(&self.0);
        command.arg(own.get_program()).args(own.get_args());
        cluster.spawn_command(Daemon::OmNode(om), command);
        transfer(cluster, om);
    }
}

#[test]
fn the_groups_and_administrators_of_most_hosts_count_under_every_leader() {
    let mut cluster = start(&WITH_ACLS, 3);
    fill(&mut cluster);
    let hosts = Hosts(cluster.dir().to_owned());
    let set_team = |om, members: &str| hosts.set(om, "group", &format!("team:x:47120:{members}"));
    for om in 1..=3 {
        let args = ["--set", "ozone.administrators=sync"];
        hosts.restart(&mut cluster, om, if om == 3 { &args } else { &[] });
        set_team(om, "games");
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

#[test]
fn a_uid_and_a_group_mean_what_most_hosts_say_under_an_odd_leader() {
    let mut cluster = start(&WITH_ACLS, 3);
    fill(&mut cluster);
    let hosts = Hosts(cluster.dir().to_owned());
    for om in 1..=3 {
        hosts.restart(&mut cluster, om, &[]);
    }
    for om in [1, 2] {
        hosts.set(om, "passwd", "zoe:x:47130:65534::/:/bin/sh");
        hosts.set(om, "group", "team:x:47120:");
    }
    hosts.set(3, "group", "team:x:47121:\nstray:x:47122:");
    transfer(&cluster, 3);

    // Neither the leader nor the host of the mount knows the name of zoe's uid.
    let denial =
        json!({"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::open/a"});
    let file = cluster.dir().join("policy.json");
    fs::write(&file, json!({ "Statement": denial }).to_string()).unwrap();
    run(&cluster, &format!("policy set no-a {}", file.display()));
    run(&cluster, "policy attach no-a --user zoe");
    let open = cluster.mountpoint().join("s3v/open");
    let reads = |uid, name: &str| {
        let mut cat = Command::new("cat");
        is_allowed(
            &cat.arg(open.join(name))
                .uid(uid)
                .gid(65534)
                .output()
                .unwrap(),
        )
    };
    assert!(reads(47130, "b") && !reads(47130, "a") && reads(47131, "a"));

    run(&cluster, "sh key addacl s3v/open/b --acl group:team:r");
    let mut getfacl = Command::new("getfacl");
    let listed = getfacl.arg("-n").arg(open.join("b")).output().unwrap();
    let is_listed = String::from_utf8_lossy(&listed.stdout).contains("group:47120:r");
    assert!(is_listed, "{listed:?}");
    let refused = refusal(&cluster, &["group", "add", "stray", "--of-hosts"]);
    assert!(refused.contains("the hosts have no group"), "{refused}");
    run(&cluster, "group add stray");
}

#[test]
fn a_finalization_lists_where_the_managers_differ_and_waits_for_consent() {
    let properties = [("ozone.om.init.default.layout.version", "17"), WITH_ACLS[0]];
    let mut cluster = start(&properties, 3);
    cluster.unset("ozone.om.init.default.layout.version");
    fill(&mut cluster);
    let hosts = Hosts(cluster.dir().to_owned());
    hosts.restart(&mut cluster, 1, &["--set", "ozone.acl.enabled=false"]);
    hosts.restart(&mut cluster, 3, &[]);
    hosts.set(3, "group", "team:x:47120:games");
    // Only the leader knows of this user, which is in no list. So an election repeats the round.
    wait_for(TIMEOUT, || {
        transfer(&cluster, 3);
        may(&cluster, "games", "sh key cat s3v/open/a");
        let refused = refusal(&cluster, &["admin", "upgrade", "finalize"]);
        let phrases = [
            "nothing was changed",
            "team (47120)] at om3",
            "ozone.acl.enabled: false at om1; true at om2, om3. In a finalized cluster",
        ];
        let is_listed = phrases.iter().all(|it| refused.contains(it));
        is_listed.then_some(()).ok_or(refused)
    });
    let refused = refusal(&cluster, &["group", "add", "crew"]);
    assert!(refused.contains("finalize"), "{refused}");
    run(&cluster, "admin upgrade finalize --accept-differences");
    run(&cluster, "group add crew");
    let told = run(&cluster, "user explain games s3://open/a");
    assert!(!told.contains("team"), "{told}");
}

fn restart_with_acls(cluster: &mut Daemons, om: usize, is_on: bool) {
    cluster.stop(Daemon::OmNode(om));
    let command = cluster.om_command(om, &["--set", &format!("ozone.acl.enabled={is_on}")]);
    cluster.spawn_command(Daemon::OmNode(om), command);
    transfer(cluster, om);
}

#[test]
fn acls_stay_on_under_every_leader_until_all_oms_turn_them_off() {
    let mut cluster = start(&WITH_ACLS, 3);
    run(&cluster, "sh volume create first");
    let is_open =
        |cluster: &Daemons, name: &str| may(cluster, "games", &format!("sh volume info {name}"));
    assert!(!is_open(&cluster, "first"));
    for om in [1, 2] {
        restart_with_acls(&mut cluster, om, false);
        assert!(!is_open(&cluster, "first"), "om{om}");
    }
    // The only OM that asks for ACLs has no vote now. New volumes are still private.
    cluster.kill9(Daemon::OmNode(3));
    run(&cluster, "user sync games");
    run(&cluster, "sh volume create second");
    assert!(!is_open(&cluster, "second"));

    cluster.start_one(Daemon::OmNode(3));
    restart_with_acls(&mut cluster, 3, false);
    wait_for(TIMEOUT, || {
        let is_off = is_open(&cluster, "first");
        is_off.then_some(()).ok_or_else(|| "ACLs are on".to_owned())
    });
    restart_with_acls(&mut cluster, 1, true);
    assert!(!is_open(&cluster, "first"));
    transfer(&cluster, 2);
    assert!(!is_open(&cluster, "first"));
}

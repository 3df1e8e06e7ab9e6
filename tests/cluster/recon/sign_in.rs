//! The rights of visitors of the console.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;

use base64::Engine;
use nix::sys::signal::Signal;
use ozone_tests::content::write_durably;
use ozone_tests::shell::parse_key;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::{Value, json};

use crate::fixture::{Api, TIMEOUT, json, shared_recon, with_recon};

/// Exists on every Debian system.
pub(crate) const USER: &str = "daemon";
const CLUSTER_PATHS: [&str; 12] = [
    "events",
    "backups",
    "certificates",
    "clusterState",
    "findings",
    "live",
    "load",
    "traces",
    "accounting",
    "keys/open",
    "namespace/summary?path=/",
    "/conf",
];

pub(crate) fn sign_in(guest: &Api, [key, secret]: &[String; 2]) -> Api {
    let body = json!({ "accessKey": key, "secret": secret }).to_string();
    let response = wait_for(TIMEOUT, || {
        match guest
            .with("x-csrf-token", "new")
            .send("POST", "session", &*body)
        {
            response if response.status == 503 => Err(response.text),
            response => Ok(response),
        }
    });
    let cookie = response
        .header("set-cookie")
        .unwrap_or_else(|| panic!("{}", response.text));
    assert!(
        cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"),
        "{cookie}"
    );
    guest
        .with("cookie", cookie.split(';').next().unwrap())
        .with("x-csrf-token", json(&response)["token"].as_str().unwrap())
}

pub(crate) fn as_tool(guest: &Api, key: &[String; 2]) -> Api {
    let encoded = base64::engine::general_purpose::STANDARD.encode(key.join(":"));
    guest.with("authorization", &format!("Basic {encoded}"))
}

pub(crate) fn act(api: &Api, action: &Value) -> u16 {
    api.send("POST", "actions", action.to_string()).status
}

pub(crate) fn await_status(api: &Api, path: &str, wanted: u16) {
    wait_for(TIMEOUT, || match api.status(path) {
        status if status == wanted => Ok(()),
        status => Err(format!("{path}: {status}")),
    });
}

#[test]
fn without_security_a_guest_only_reads_and_no_other_site_acts_for_a_user() {
    let cluster = shared_recon();
    let vol = cluster.volume();
    let (guest, create) = (
        Api::of(&cluster),
        json!({ "action": "create", "path": format!("/{vol}") }),
    );
    for path in CLUSTER_PATHS {
        await_status(&guest, path, 200);
        assert_eq!(guest.with("host", "other.example").status(path), 403);
    }
    let page = guest.send("GET", "/", "");
    assert!(
        page.header("content-security-policy")
            .unwrap()
            .starts_with("default-src 'self'")
    );
    assert_eq!(act(&guest.with("x-csrf-token", "any"), &create), 401);
    assert_eq!(
        guest
            .send("PUT", &format!("file?path=/{vol}/bucket/file"), "text")
            .status,
        401
    );

    let partner = sign_in(&guest, &cluster.create_key("root@partner.example"));
    let session = json(&partner.send("GET", "session", ""));
    assert_eq!(session["user"], "root@partner.example");
    assert_eq!(session["administrator"], false);

    let key = cluster.create_key("root");
    let wrong = json!({ "accessKey": key[0], "secret": "wrong" }).to_string();
    assert_eq!(
        guest
            .with("x-csrf-token", "new")
            .send("POST", "session", wrong)
            .status,
        401
    );
    let root = sign_in(&guest, &key);
    assert_eq!(act(&root.with("x-csrf-token", "guessed"), &create), 403);
    assert!(!cluster.mountpoint().join(&vol).exists());
    assert_eq!(act(&root, &create), 200);
    assert!(cluster.mountpoint().join(&vol).exists());
    assert_eq!(root.send("DELETE", "session", "").status, 200);
    assert_eq!(
        act(
            &root,
            &json!({ "action": "delete", "path": format!("/{vol}") })
        ),
        401
    );
}

fn names(list: &serde_json::Value) -> Vec<&serde_json::Value> {
    Vec::from_iter(list.as_array().unwrap().iter().map(|it| &it["name"]))
}

#[test]
fn with_security_a_guest_sees_nothing_and_a_user_only_what_its_rights_allow() {
    let cluster = with_recon(1, &["ozone.security.enabled=true"]);
    let (guest, bucket) = (Api::of(&cluster), cluster.bucket("vol", "bucket"));
    for (name, mode) in [("open", 0o777), ("closed", 0o700)] {
        fs::create_dir(bucket.join(name)).unwrap();
        write_durably(&bucket.join(name).join("file"), name.as_bytes()).unwrap();
        fs::set_permissions(bucket.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    fs::File::open(&bucket).unwrap().sync_all().unwrap();
    let keys = ["root", USER].map(|user| cluster.create_key(user));
    let [root, user] = [&keys[0], &keys[1]].map(|key| sign_in(&guest, key));
    let tool = as_tool(&guest, &keys[0]);
    // Each gateway can read this key.
    let by_s3 = sign_in(&guest, &parse_key(&cluster.succeed(&["s3", "createkey"])));
    by_s3.get("browse?path=/vol/bucket/closed");
    for action in [
        json!({ "action": "createKey", "user": "root" }),
        json!({ "action": "deleteKey", "user": "root", "key": keys[0][0] }),
        json!({ "action": "startReplication" }),
    ] {
        assert_eq!(act(&by_s3, &action), 403, "{action}");
    }
    root.catch_up();
    for path in CLUSTER_PATHS {
        assert_eq!(
            [&guest, &user, &by_s3, &root, &tool].map(|api| api.status(path)),
            [401, 403, 403, 200, 200],
            "{path}"
        );
    }
    let key_as_cookie = format!("ozone-session={}", keys[0].join("%3B"));
    assert_eq!(guest.with("cookie", &key_as_cookie).status("live"), 401);
    assert_eq!(
        [&guest, &user].map(|api| api.status("openapi.json")),
        [401, 200]
    );
    assert_eq!([&guest, &user].map(|api| api.status("/prom")), [401, 200]);
    assert_eq!(user.get("browse/sizes?path=/")["tiles"][0]["name"], "vol");
    let history = |api: &Api| api.get("browse/history?path=/vol/bucket").to_string();
    assert!(history(&root).contains("closed/file"));
    assert!(history(&user).contains("open/file") && !history(&user).contains("closed/file"));
    for (directory, of_user) in [("open", 200), ("closed", 403)] {
        for route in [
            "browse?path=/vol/bucket/{}",
            "browse/sizes?path=/vol/bucket/{}",
            "browse/history?path=/vol/bucket/{}/file",
            "file?path=/vol/bucket/{}/file",
        ] {
            let path = route.replace("{}", directory);
            assert_eq!(
                [&guest, &user, &root].map(|api| api.status(&path)),
                [401, of_user, 200],
                "{path}"
            );
        }
        assert_eq!(
            user.send(
                "PUT",
                &format!("file?path=/vol/bucket/{directory}/new"),
                "text"
            )
            .status,
            of_user
        );
    }
    assert_eq!(fs::read(bucket.join("open/new")).unwrap(), b"text");
    let sizes = user.get("browse/sizes?path=/vol/bucket");
    assert_eq!(names(&sizes["tiles"]), ["open"]);
    assert_eq!(sizes["size"], sizes["tiles"][0]["size"]);
    let private = cluster.bucket("vol", "private");
    write_durably(&private.join("file"), &[0; 1000]).unwrap();
    fs::set_permissions(&private, fs::Permissions::from_mode(0o700)).unwrap();
    fs::File::open(&private).unwrap().sync_all().unwrap();
    root.until("browse/sizes?path=/", |it| it["size"].as_u64() > Some(1000));
    assert!(user.get("browse/sizes?path=/")["size"].as_u64() < Some(1000));
    assert_eq!(names(&user.get("people")["users"]), [USER]);
    assert!(!user.get("people/buckets").to_string().contains("/vol/"));
    for action in [
        json!({ "action": "delete", "path": "/vol/bucket/closed/file" }),
        json!({ "action": "setQuota", "path": "/vol/bucket", "names": 100 }),
        json!({ "action": "createKey", "user": "root" }),
        json!({ "action": "startReplication" }),
    ] {
        assert_eq!(
            [&guest, &user, &root].map(|api| act(api, &action)),
            [401, 403, 200],
            "{action}"
        );
    }
    assert_eq!(
        act(
            &root,
            &json!({ "action": "deleteKey", "user": USER, "key": keys[1][0] })
        ),
        200
    );
    await_status(&user, "browse", 401);
}

#[test]
fn a_refused_return_from_an_issuer_is_audited_with_its_reason() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = with_recon(1, &[&format!("ozone.audit.dir={}", dir.path().display())]);
    let reply = Api::of(&cluster).send("GET", "/sign-in/corp/callback?code=any&state=any", "");
    assert_eq!(reply.status, 401, "{}", reply.text);
    let is_refusal = |line: &str| {
        line.contains("op=SIGN_IN_AT_ISSUER") && line.contains("this browser has not begun it")
    };
    wait_for(TIMEOUT, || {
        let files = fs::read_dir(dir.path()).unwrap();
        let mut logs = files.filter_map(|it| fs::read_to_string(it.unwrap().path()).ok());
        logs.any(|it| it.lines().any(is_refusal))
            .then_some(())
            .ok_or_else(|| "no line has the refusal".to_owned())
    });
}

#[test]
fn a_session_expires() {
    let cluster = with_recon(1, &["ozone.recon.session.lifetime=1s"]);
    let root = sign_in(&Api::of(&cluster), &cluster.create_key("root"));
    root.until("session", |session| session["user"].is_null());
    assert_eq!(
        act(&root, &json!({ "action": "create", "path": "/vol" })),
        401
    );
}

#[test]
fn while_the_om_hangs_a_known_key_still_reads_the_findings_but_changes_nothing() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    daemons.start_one(Daemon::Recon);
    let (guest, key) = (
        Api::of_daemons(&daemons),
        parse_key(&daemons.succeed(&["s3", "createkey"])),
    );
    let temporary = parse_key(&daemons.succeed(&["s3", "createkey", "--valid", "1h"]));
    assert_eq!(as_tool(&guest, &temporary).status("findings"), 401);
    let (root, tool) = (sign_in(&guest, &key), as_tool(&guest, &key));
    assert_eq!(tool.status("/prom"), 200);
    daemons.signal(Daemon::Om, Signal::SIGSTOP);
    let start = json!({ "action": "startReplication" });
    wait_for(TIMEOUT, || {
        (act(&root, &start) == 503)
            .then_some(())
            .ok_or_else(|| "the key counts as confirmed".to_owned())
    });
    // A check that has failed must not let the next request pass.
    assert_eq!(act(&root, &start), 503);
    tool.until("findings", |reply| reply["state"] == "critical");
    assert_eq!(tool.status("/prom"), 200);
}

#[test]
fn policies_see_the_address_of_a_visitor_and_of_the_recipient_of_a_link() {
    let cluster = with_recon(
        1,
        &[
            "ozone.acl.enabled=true",
            "ozone.s3g.trusted.proxies=127.0.0.1",
        ],
    );
    let (guest, bucket) = (Api::of(&cluster), cluster.bucket("s3v", "bucket"));
    fs::write(bucket.join("file"), "text").unwrap();
    let [root, user] = ["root", USER].map(|name| sign_in(&guest, &cluster.create_key(name)));
    let statement = |effect: &str, test: &str| {
        json!({
            "Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*",
            "Condition": { test: { "aws:SourceIp": "127.0.0.1/32" } },
        })
    };
    let statements = [
        statement("Allow", "IpAddress"),
        statement("Deny", "NotIpAddress"),
    ];
    let document = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    let policy = json!({ "action": "setPolicy", "path": "/s3v/bucket", "document": document });
    assert_eq!(act(&root, &policy), 200);

    let outside = |api: &Api| api.with("x-forwarded-for", "192.0.2.1");
    let share = json!({ "action": "share", "path": "/s3v/bucket/file", "seconds": 3600 });
    assert_eq!(act(&outside(&user), &share), 403);
    let reply = json(&user.send("POST", "actions", share.to_string()));
    let link = format!("share?token={}", reply["token"].as_str().unwrap());
    assert_eq!(guest.send("GET", &link, "").body, b"text");
    assert_eq!(outside(&guest).status(&link), 403);
}

#[test]
fn a_share_link_opens_one_file_until_it_expires_or_its_key_or_user_is_revoked() {
    let cluster = shared_recon();
    let vol = cluster.volume();
    let (guest, bucket) = (Api::of(&cluster), cluster.bucket(&vol, "bucket"));
    for name in ["one", "two"] {
        fs::write(bucket.join(name), name).unwrap();
    }
    let key = cluster.create_key("root");
    let root = sign_in(&guest, &key);
    let action = |name: &str, seconds: u64| {
        let path = format!("/{vol}/bucket/{name}");
        json!({ "action": "share", "path": path, "seconds": seconds })
    };
    let link = |name: &str, seconds: u64| {
        let reply = json(&root.send("POST", "actions", action(name, seconds).to_string()));
        format!("share?token={}", reply["token"].as_str().unwrap())
    };
    assert_eq!(act(&root, &action("one", 604_801)), 400);
    let (one, two) = (link("one", 604_800), link("two", 604_800));
    assert_eq!(guest.send("GET", &one, "").body, b"one");

    let (payload, _) = two.split_once('.').unwrap();
    let (_, signature) = one.split_once('.').unwrap();
    assert_eq!(guest.status(&format!("{payload}.{signature}")), 401);
    await_status(&guest, &link("one", 1), 401);
    cluster.succeed(&["s3", "deletekey", "-u", "root", &key[0]]);
    assert_eq!(guest.status(&one), 401);

    let name = cluster.unique("user");
    let user = sign_in(&guest, &cluster.create_key(&name));
    let reply = json(&user.send("POST", "actions", action("one", 3600).to_string()));
    let of_user = format!("share?token={}", reply["token"].as_str().unwrap());
    assert_eq!(guest.send("GET", &of_user, "").body, b"one");
    cluster.succeed(&["user", "disable", &name]);
    assert_eq!(guest.status(&of_user), 401);
}

#[test]
fn a_key_from_the_console_is_listed_for_its_creator_and_for_the_creator_of_its_console_key() {
    let settings = ["ozone.acl.enabled=true", "ozone.s3.administrators=ann,bo"];
    let cluster = with_recon(1, &settings);
    let mut by_ann = std::process::Command::new(ozone_tests::cluster::binary());
    by_ann.arg(format!("--set=ozone.om.address={}", cluster.om_address()));
    by_ann.args(["s3", "createkey", "--console", "-u", "di"]);
    let printed = by_ann.env("HADOOP_USER_NAME", "ann").output().unwrap();
    let of_di = parse_key(&String::from_utf8_lossy(&printed.stdout));
    let guest = Api::of(&cluster);
    for (key, user) in [(of_di, "di"), (cluster.create_key("bo"), "cy")] {
        let action = json!({ "action": "createKey", "user": user });
        assert_eq!(act(&sign_in(&guest, &key), &action), 200);
    }
    let root = sign_in(&guest, &cluster.create_key("root"));
    let creators = |user| {
        let keys = root.get(&format!("people/keys?user={user}&madeForOthers=true"));
        let keys = keys.as_array().unwrap().iter();
        let mut names = Vec::from_iter(keys.map(|it| it["creator"].as_str().unwrap().to_owned()));
        names.sort();
        names
    };
    assert_eq!(creators("ann"), ["ann", "di"]);
    assert_eq!(creators("bo"), ["bo"]);
}

#[test]
fn the_sizes_of_a_user_leave_out_private_directories_at_any_depth() {
    let cluster = with_recon(1, &["ozone.security.enabled=true"]);
    let (guest, tree) = (Api::of(&cluster), cluster.bucket("vol", "tree"));
    cluster.succeed(&[
        "sh",
        "bucket",
        "create",
        "--layout=OBJECT_STORE",
        "vol/flat",
    ]);
    let entry = format!("user:{USER}:rl");
    cluster.succeed(&["sh", "bucket", "addacl", "-a", &entry, "vol/flat"]);
    for bucket in [tree.clone(), tree.with_file_name("flat")] {
        for (directory, mode, size) in [
            (&b"a"[..], 0o755, 1),
            (b"a/b", 0o755, 10),
            (b"a/b/private", 0o700, 1000),
            (b"a/b/private/open", 0o755, 1000),
            (b"a/b/\xff", 0o700, 1000),
        ] {
            if bucket != tree && !directory.is_ascii() {
                continue;
            }
            let path = bucket.join(std::ffi::OsStr::from_bytes(directory));
            fs::create_dir(&path).unwrap();
            write_durably(&path.join("file"), &vec![0; size]).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            fs::File::open(&path).unwrap().sync_all().unwrap();
        }
    }
    let [root, user] = ["root", USER].map(|name| sign_in(&guest, &cluster.create_key(name)));
    root.until("browse/sizes?path=/vol", |it| it["size"] == 5022);
    for (path, size, largest) in [
        ("/", 22, 22),
        ("/vol", 22, 11),
        ("/vol/tree", 11, 11),
        ("/vol/flat", 11, 11),
        ("/vol/tree/a", 11, 10),
        ("/vol/flat/a", 11, 10),
        ("/vol/tree/a/b", 10, 10),
    ] {
        let sizes = user.get(&format!("browse/sizes?path={path}"));
        let found = [
            &sizes["size"],
            &sizes["tiles"][0]["size"],
            &sizes["complete"],
        ];
        assert_eq!(
            found,
            [&json!(size), &json!(largest), &json!(true)],
            "{path}"
        );
        assert!(!sizes.to_string().contains("private"), "{sizes}");
    }
    assert_eq!(user.get("browse/sizes?path=/vol/tree")["files"], 2);
}

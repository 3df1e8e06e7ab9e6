//! Authentication and rights.

use std::fs;
use std::process::Command;
use std::time::Duration;

use ozone_tests::hadoop::Endpoint;
use ozone_tests::java::{Jvm, webhdfs_client};
use ozone_tests::kdc::Kdc;
use ozone_tests::wait::wait_for;
use ozone_tests::webhdfs::{HttpFs, WebHdfs};
use ozone_tests::{Cluster, Daemon, DaemonOptions, Daemons};
use serde_json::json;

pub(super) fn each_request_has_the_rights_of_its_caller(_: &Cluster, root: &WebHdfs) {
    for (dir, mode) in [
        ("", 755),
        ("/bucket", 755),
        ("/bucket/open", 777),
        ("/bucket/closed", 700),
    ] {
        root.ok(&format!("PUT /rights{dir}?op=MKDIRS&permission={mode}"));
    }
    for (file, mode) in [
        ("public", 644),
        ("open/private", 600),
        ("closed/inner", 666),
    ] {
        root.ok(&format!(
            "PUT /rights/bucket/{file}?op=CREATE&data=true&permission={mode}"
        ));
    }
    let ann = root.with("user.name=ann");
    ann.write("/rights/bucket/open/own", &vec![1; 50_000]);
    ann.append("/rights/bucket/open/own", &vec![1; 50_000]);
    ann.write("/rights/bucket/open/part", b"x");
    ann.ok("POST /rights/bucket/open/own?op=CONCAT&sources=/rights/bucket/open/part");
    assert_eq!(root.status("/rights/bucket/open/own")["owner"], "ann");
    ann.ok("GET /rights/bucket/public?op=CHECKACCESS&fsaction=r--");
    ann.ok("GET /rights/bucket/open?op=CHECKACCESS&fsaction=rwx");
    for line in [
        "GET ~/open/private?op=OPEN",
        "GET ~/open/private?op=GETXATTRS",
        "GET ~/open/private?op=GETFILECHECKSUM",
        "GET ~/closed/inner?op=OPEN",
        "GET ~/closed?op=LISTSTATUS",
        "GET ~/closed?op=GETCONTENTSUMMARY",
        "GET ~/public?op=CHECKACCESS&fsaction=rw-",
        "GET ~?op=CHECKACCESS&fsaction=-w-",
        "PUT ~/new?op=CREATE",
        "PUT ~/new?op=CREATE&data=true",
        "PUT ~/new?op=MKDIRS",
        "POST ~/public?op=APPEND",
        "POST ~/public?op=TRUNCATE&newlength=0",
        "POST ~/public?op=CONCAT&sources=~/open/own",
        "POST ~/open/own?op=CONCAT&sources=~/public",
        "POST ~/open/own?op=CONCAT&sources=~/open/private",
        "PUT ~/public?op=RENAME&destination=~/open",
        "DELETE ~/public?op=DELETE",
        "PUT ~/public?op=SETPERMISSION&permission=666",
        "PUT ~/public?op=SETTIMES&modificationtime=1",
        "PUT ~/public?op=SETXATTR&xattr.name=user.a",
        "PUT ~/open?op=MODIFYACLENTRIES&aclspec=user:daemon:rwx",
        "PUT ~/open/own?op=SETOWNER&owner=root",
        "PUT ~/open?op=SETQUOTA&namespacequota=9",
        "PUT ~?op=CREATESNAPSHOT",
    ] {
        ann.throws(&line.replace('~', "/rights/bucket"), "AccessControl");
    }
    for name in ["public", "closed/inner"] {
        let id = &root.status(&format!("/rights/bucket/{name}"))["fileId"];
        let by_id = format!("POST /rights/bucket/open/own?op=APPEND&data=true&fileid={id}");
        assert_eq!(ann.send(&by_id, b"x").status, 403, "{name}");
    }
    root.with("")
        .throws("GET /rights/bucket/open/private?op=OPEN", "AccessControl");
}

pub(super) fn a_group_grants_and_a_named_policy_denies(cluster: &Cluster, root: &WebHdfs) {
    let run = |line: &str| cluster.succeed(&Vec::from_iter(line.split(' ')));
    let open = |name: &str| format!("GET /s3v/shared/{name}?op=OPEN");
    run("user add bob --no-certificate");
    run("group add team --bucket shared");
    for name in ["plan", "pay"] {
        root.write(&format!("/s3v/shared/{name}"), b"text");
        root.ok(&format!(
            "PUT /s3v/shared/{name}?op=SETPERMISSION&permission=600"
        ));
    }
    let bob = root.with("user.name=bob");
    bob.throws(&open("plan"), "AccessControl");
    run("group join team bob");
    assert_eq!(bob.read("/s3v/shared/pay"), b"text");
    bob.write("/s3v/shared/own", b"text");

    let denial =
        json!({"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::shared/pay"});
    let file = cluster.scratch().join("no-pay.json");
    fs::write(&file, json!({ "Statement": denial }).to_string()).unwrap();
    run(&format!("policy set no-pay {}", file.display()));
    run("policy attach no-pay --group team");
    bob.throws(&open("pay"), "AccessControl");
    assert_eq!(bob.read("/s3v/shared/plan"), b"text");
    run("group leave team bob");
    bob.throws(&open("plan"), "AccessControl");
}

pub(super) fn web_pages_are_refused(_: &Cluster, web: &WebHdfs) {
    for (headers, status) in [
        ("Host: localhost:14000\r\nSec-Fetch-Site: none\r\n", 200),
        ("Host: [::1]:14000\r\n", 200),
        ("Host: localhost\r\nOrigin: null\r\n", 403),
        ("Host: localhost\r\nSec-Fetch-Site: cross-site\r\n", 403),
        ("Host: rebound.example:14000\r\n", 403),
        ("", 403),
    ] {
        let browser = WebHdfs {
            headers: headers.to_owned(),
            ..web.clone()
        };
        assert_eq!(
            browser.send("GET /?op=LISTSTATUS", b"").status,
            status,
            "{headers}"
        );
    }
}

/// ACLs are off, so that only the protection of privileges restricts users.
fn secure_cluster() -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        properties: vec![
            ("ozone.security.enabled", "true"),
            ("ozone.acl.enabled", "false"),
            ("ozone.audit.dir", "{dir}/audit"),
            ("ozone.security.simple.networks", "10.0.0.0/8"),
            ("httpfs.proxyuser.hue.hosts", "127.0.0.1"),
            ("httpfs.proxyuser.hue.users", "ann"),
        ],
        ..DaemonOptions::single_replica()
    });
    cluster.start_secure_scm();
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    cluster.start_one(Daemon::Datanode(1));
    cluster.succeed(&["fs", "-mkdir", "-p", "/vol/bucket"]);
    cluster
}

#[test]
fn a_disabled_user_is_refused_also_on_either_side_of_doas() {
    const STATUS: &str = "GET /vol/bucket?op=GETFILESTATUS";
    let cluster = secure_cluster();
    let listed = [
        "httpfs",
        "--set",
        "ozone.security.simple.networks=127.0.0.1",
    ];
    let gateway = HttpFs::start_with(&cluster, &mut cluster.command(&listed));
    let callers = ["user.name=ann", "user.name=hue", "user.name=hue&doas=ann"];
    let statuses = || callers.map(|it| gateway.client.with(it).send(STATUS, b"").status);
    assert_eq!(statuses(), [200; 3]);
    for (user, expected) in [("ann", [403, 200, 403]), ("hue", [200, 403, 403])] {
        cluster.succeed(&["user", "disable", user]);
        assert_eq!(statuses(), expected, "{user}");
        cluster.succeed(&["user", "enable", user]);
    }
    assert_eq!(statuses(), [200; 3]);
}

/// Logs in with SPNEGO, and returns a client that has only the cookie.
fn log_in(kdc: &Kdc, web: &WebHdfs, user: &str) -> WebHdfs {
    kdc.add(user);
    kdc.kinit(user);
    let url = format!(
        "http://{}/webhdfs/v1/?op=GETHOMEDIRECTORY",
        web.address.replace("127.0.0.1", "localhost")
    );
    let mut curl = Command::new("curl");
    curl.envs(kdc.environment(user)).args([
        "-si",
        "--noproxy",
        "*",
        "--negotiate",
        "-u",
        ":",
        &url,
    ]);
    let printed = String::from_utf8(curl.output().unwrap().stdout).unwrap();
    let cookie = printed
        .lines()
        .find_map(|line| line.strip_prefix("set-cookie: "))
        .expect(&printed);
    WebHdfs {
        headers: format!("{}Cookie: {cookie}\r\n", web.headers),
        ..web.clone()
    }
}

#[test]
#[ignore = "part of make conformance"]
fn with_security_a_caller_needs_a_ticket_a_token_or_a_listed_network() {
    const HOME: &str = "GET /?op=GETHOMEDIRECTORY";
    let (kdc, cluster) = (Kdc::start(), secure_cluster());
    let keytab = format!(
        "ozone.httpfs.kerberos.keytab.file={}",
        kdc.add("HTTP/localhost").display()
    );
    let gateway = HttpFs::start_with(
        &cluster,
        cluster
            .command(&["httpfs", "--set", &keytab])
            .envs(kdc.environment("")),
    );
    let web = &gateway.client;
    assert_eq!(web.send(HOME, b"").status, 401);
    web.with("delegation=AAAA").throws(HOME, "Security");
    let [ann, hue] = ["ann", "hue"].map(|user| log_in(&kdc, web, user));
    assert_eq!(ann.ok(HOME)["Path"], "/user/ann");
    let forged = WebHdfs {
        headers: ann.headers.replace("ann", "root"),
        ..web.clone()
    };
    assert_eq!(forged.send(HOME, b"").status, 401);
    assert_eq!(hue.with("doas=ann").ok(HOME)["Path"], "/user/ann");
    hue.with("doas=root").throws(HOME, "AccessControl");
    ann.with("doas=hue").throws(HOME, "AccessControl");

    cluster.succeed(&["fs", "-touch", "/vol/bucket/program"]);
    cluster.succeed(&["fs", "-chmod", "755", "/vol/bucket/program"]);
    ann.throws(
        "PUT /vol/bucket/program?op=SETPERMISSION&permission=777",
        "AccessControl",
    );
    ann.throws(
        "PUT /vol/bucket/program?op=SETOWNER&owner=daemon",
        "AccessControl",
    );

    let listed = [
        "httpfs",
        "--set",
        "ozone.security.simple.networks=127.0.0.1",
        "--set",
        "httpfs.access.mode=read-only",
    ];
    let listed = HttpFs::start_with(&cluster, &mut cluster.command(&listed));
    assert!(listed.client.ok("GET /?op=GETDELEGATIONTOKEN")["Token"].is_null());
    assert_eq!(listed.client.with("").send(HOME, b"").status, 401);
    listed
        .client
        .throws("PUT /vol/bucket/dir?op=MKDIRS", "AccessControl");

    let issued = ann.ok("GET /?op=GETDELEGATIONTOKEN");
    let token = issued["Token"]["urlString"].as_str().unwrap();
    let job = listed
        .client
        .with(&format!("delegation={token}&user.name=root"));
    let [renew, cancel] =
        ["RENEW", "CANCEL"].map(|verb| format!("PUT /?op={verb}DELEGATIONTOKEN&token={token}"));
    assert_eq!(job.ok(HOME)["Path"], "/user/ann");
    for (client, line) in [
        (&job, "GET /?op=GETDELEGATIONTOKEN"),
        (&job, renew.as_str()),
        (&hue, renew.as_str()),
        (&hue, cancel.as_str()),
    ] {
        client.throws(line, "AccessControl");
    }
    assert!(ann.ok(&renew)["long"].is_u64());
    ann.ok(&cancel);
    job.throws(HOME, "Security");

    hadoop_replaces_a_cancelled_token(&kdc, web);
    wait_for(Duration::from_secs(60), || {
        let files = fs::read_dir(cluster.dir().join("audit")).unwrap().flatten();
        let log: String = files
            .map(|file| fs::read_to_string(file.path()).unwrap())
            .collect();
        assert!(!log.contains(token));
        let line =
            r#"HttpFSAudit | user=ann | ip=127.0.0.1 | op=CREATE {"path":"/vol/bucket/java""#;
        log.contains(line).then_some(()).ok_or(log)
    });
}

fn hadoop_replaces_a_cancelled_token(kdc: &Kdc, web: &WebHdfs) {
    let realm = format!(
        "-Djava.security.krb5.conf={}",
        kdc.settings_file().display()
    );
    let jvm = Jvm::start_with(webhdfs_client().envs(kdc.environment("ann")).arg(realm));
    let uri = web.endpoint().uri.replace("127.0.0.1", "localhost");
    let endpoint = Endpoint::new(&uri).with("hadoop.security.authentication", "kerberos");
    let users = jvm.class("org.apache.hadoop.security.UserGroupInformation");
    users.call(
        "setConfiguration",
        json!([jvm.configuration(&endpoint).handle()]),
    );
    let fs = jvm.connect(&endpoint);
    fs.write("/vol/bucket/java", b"data").unwrap();
    fs.call(
        "cancelDelegationToken",
        json!([fs.object("getRenewToken", json!([])).handle()]),
    );
    assert_eq!(fs.read("/vol/bucket/java").unwrap(), b"data");
    assert_eq!(fs.status("/vol/bucket/java").unwrap()["owner"], "ann");
}

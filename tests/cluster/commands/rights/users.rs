//! `ozone user`.

use serde_json::Value;

use super::*;

fn json(secure: &Secure, line: &str) -> Value {
    serde_json::from_str(&secure.ok(ADMIN, &format!("{line} --json"))).unwrap()
}

fn assert_refused(secure: &Secure, user: &str, line: &str, reason: &str) {
    let output = secure.command(user, line).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains(reason),
        "{line}: {output:?}"
    );
}

#[test]
fn an_added_user_works_on_every_interface_until_it_is_disabled() {
    let mut options = ClusterOptions::with_fso_buckets();
    options.sets.push("ozone.administrators=boss".into());
    let secure = Secure::start_with(options, Login::Certificate);
    let work = secure.cluster.bucket("s3v", "work");
    secure.ok(ADMIN, "sh volume setacl -a user:root:a s3v");
    secure.ok(ADMIN, "sh bucket addacl -a world::rl s3v/work");
    assert_refused(&secure, ADMIN, "user add sync", "would also open s3v/work");
    fs::set_permissions(&work, Permissions::from_mode(0o700)).unwrap();
    assert_refused(
        &secure,
        ADMIN,
        "user add sync --bucket work",
        "belongs to root",
    );
    assert_refused(
        &secure,
        ADMIN,
        "user add sync --certificate input",
        "exists",
    );
    let line = "user add sync --certificate absent/sync.pem";
    assert_refused(&secure, ADMIN, line, "cannot write absent/sync.pem");
    let typo = secure.command(ADMIN, "user quota snyc").output().unwrap();
    assert!(
        String::from_utf8_lossy(&typo.stderr).contains("snyc has no account"),
        "{typo:?}"
    );

    let added = json(&secure, "user add sync");
    let own: Value = serde_json::from_str(&secure.ok(ADMIN, "sh bucket info s3v/sync")).unwrap();
    assert_eq!(own["undelete"]["retention"], "1d");
    assert_eq!(added["certificate"], "sync.pem");
    assert!(added["consoleKey"].is_object());
    let repeated = json(&secure, "user add sync");
    assert!(repeated["s3Key"].is_null() && repeated["certificate"].is_null());
    let s3 = S3 {
        endpoint: endpoint(&secure.cluster),
        id: added["s3Key"]["accessKey"].as_str().unwrap().to_owned(),
        secret: added["s3Key"]["secret"].as_str().unwrap().to_owned(),
    };
    assert_eq!(s3.call("PUT", "/sync/key", b"kept").status, 200);
    assert_eq!(s3.call("GET", "/work", b"").status, 403);
    secure.ok(OWNER, "sh token get -t job.token");
    let mut link = Request {
        method: "GET",
        path: "/sync/key".to_owned(),
        ..Request::default()
    };
    s3.presign_at(&mut link, 86_400, time::OffsetDateTime::now_utc());
    let attempts = || {
        let mut job = secure.command(OWNER, "fs -cat /s3v/sync/key");
        job.env("HADOOP_TOKEN_FILE_LOCATION", "job.token");
        [
            job.output().unwrap().status.success(),
            s3.call("GET", "/sync/key", b"").status == 200,
            s3.send(&link).status == 200,
            secure.may(OWNER, "sh key info s3v/sync/key"),
            secure.may_in_mount(OWNER, "cat s3v/sync/key"),
            secure.may_in_mount(OWNER, "ls s3v/sync"),
            secure.may_in_mount(OWNER, "echo line >>s3v/sync/log"),
        ]
    };
    assert_eq!(attempts(), [true; 7]);

    secure.ok(ADMIN, "user disable sync");
    assert_eq!(attempts(), [false; 7]);
    secure.await_audit(&["DISABLE_USER", OWNER]);
    assert_refused(&secure, ADMIN, "user add sync", "user enable");
    assert_refused(&secure, OTHER, "user enable sync", "not an administrator");
    assert_refused(&secure, ADMIN, "user disable boss", "is an administrator");
    assert_refused(&secure, ADMIN, "user disable root", "instead");

    secure.ok(ADMIN, "s3 getsecret -u early");
    let listed = json(&secure, "user list");
    let users = listed["users"].as_array().unwrap();
    let user = |name: &str| users.iter().find(|it| it["name"] == name).unwrap().clone();
    assert_eq!(user("early")["s3Keys"], 1);
    assert_eq!(user(OTHER)["certificates"], 1);
    assert_eq!(user(OWNER)["disabled"].as_bool(), Some(true));

    secure.ok(ADMIN, "user enable sync");
    assert_eq!(attempts(), [true; 7]);
    assert_eq!(secure.ok(OWNER, "fs -cat /s3v/sync/log"), "line\nline\n");

    assert_refused(
        &secure,
        OWNER,
        "user quota sync --space 1GB",
        "not an administrator",
    );
    let quota = json(&secure, "user quota sync --names 3");
    assert_eq!(quota["usedNamespace"], 2);
    secure.ok(OWNER, "sh snapshot create s3v/sync base");
    let clone = "sh bucket clone s3v/sync base s3v/copy --namespace-quota 100";
    assert_refused(&secure, OWNER, clone, "User:sync");
    assert!(secure.may_in_mount(OWNER, "touch s3v/sync/third"));
    let mut fourth = script_as(OWNER, &secure.cluster.mountpoint(), "touch s3v/sync/fourth");
    let output = fourth.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("Disk quota exceeded"),
        "{output:?}"
    );
    secure.ok(ADMIN, "user quota sync --names none");
    assert!(secure.may_in_mount(OWNER, "touch s3v/sync/fourth"));
}

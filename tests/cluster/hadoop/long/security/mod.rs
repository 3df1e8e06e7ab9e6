//! Kerberos, delegation tokens, TLS and listed networks.

mod rotation;
mod site;

use std::fmt::Debug;

use ozone_tests::Daemon;
use ozone_tests::content::bytes;
use ozone_tests::hadoop::FileSystem;
use ozone_tests::java::{self, Exception, Jvm, Object};
use ozone_tests::wait::wait_for;
use serde_json::json;

use self::site::{OTHER, OWNER, Site, TIMEOUT, users};

const BUCKET: &str = "/vol/bucket";
const ENDED: &str = "has expired or was cancelled";

#[track_caller]
fn assert_refused(outcome: Result<impl Debug, Exception>, reason: &str) {
    let exception = outcome.expect_err(reason);
    assert!(
        exception.trace.contains(reason),
        "no {reason:?} in {exception:?}"
    );
}

/// Writes and reads a file through the datanodes. It must belong to [`OWNER`].
#[track_caller]
fn assert_works(fs: &FileSystem, name: &str) {
    let (path, content) = (format!("{BUCKET}/{name}"), bytes(1, 100_000));
    fs.write(&path, &content).unwrap();
    assert!(fs.read(&path).unwrap() == content, "{name}");
    assert_eq!(fs.status(&path).unwrap()["owner"], OWNER);
}

/// Returns a user that claims to be root, and has only this token.
fn holder(jvm: &Jvm, token: &Object) -> Jvm {
    let user = users(jvm).object("createRemoteUser", json!(["root"]));
    user.call("addToken", json!([token.handle()]));
    jvm.as_ugi(&user)
}

/// Calls `renew` or `cancel` as `user`, through the renewer class that YARN uses.
fn manage(
    site: &Site,
    user: &Jvm,
    verb: &str,
    token: &Object,
) -> Result<serde_json::Value, Exception> {
    let renewer = user
        .class("org.apache.hadoop.fs.ozone.OzoneDelegationTokenRenewer")
        .object("new", json!([]));
    renewer.try_call(
        verb,
        json!([
            token.handle(),
            user.configuration(&site.ofs("privacy")).handle()
        ]),
    )
}

#[test]
fn another_host_needs_a_ticket_or_a_token() {
    let site = Site::start(
        1,
        &[("hadoop.rpc.protection", "authentication,integrity,privacy")],
    );
    let jvm = site.jvm(1, &mut site.java("none"));
    for level in ["authentication", "integrity", "privacy"] {
        let by_ticket = jvm
            .as_ugi(&site.login(&jvm, OWNER))
            .connect(&site.ofs(level));
        assert_works(&by_ticket, "ticket");
        let token = by_ticket.object("getDelegationToken", json!([OTHER]));
        let by_token = holder(&jvm, &token).connect(&site.ofs(level));
        assert_works(&by_token, "token");
        assert_refused(
            by_token.try_object("getDelegationToken", json!([OTHER])),
            "only with Kerberos",
        );
    }
    let ofs = site.ofs("privacy");
    assert_refused(
        jvm.as_user(OWNER).try_connect(&ofs),
        "cannot authenticate via:[TOKEN, KERBEROS]",
    );
    let other = jvm.as_ugi(&site.login(&jvm, OTHER)).connect(&ofs);
    assert_refused(other.read("/vol/bucket/ticket"), "PERMISSION_DENIED");

    let simple = site.cluster.ofs();
    users(&jvm).call(
        "setConfiguration",
        json!([jvm.configuration(&simple).handle()]),
    );
    assert_refused(
        jvm.as_user("root").try_connect(&simple),
        "SIMPLE authentication is not enabled for 10.9.0.1",
    );
}

#[test]
#[ignore = "make conformance"]
fn a_token_survives_a_failover_and_ends_on_open_connections() {
    let mut site = Site::start(3, &[]);
    site.kdc.kinit(OWNER);
    let (jvm, ofs) = (site.jvm(1, &mut site.java(OWNER)), site.ofs("privacy"));
    let launcher = jvm.connect(&ofs);
    let token = launcher.object("getDelegationToken", json!([format!("{OTHER}@OZONE.TEST")]));
    let file = site.cluster.dir().join("job.token");
    let credentials = jvm
        .class("org.apache.hadoop.security.Credentials")
        .object("new", json!([]));
    credentials.call("addToken", json!(["ozone", token.handle()]));
    credentials.call(
        "writeTokenStorageFile",
        json!([file, jvm.configuration(&ofs).handle()]),
    );
    let job = site
        .jvm(
            2,
            site.java("none").env("HADOOP_TOKEN_FILE_LOCATION", &file),
        )
        .connect(&ofs);
    assert_works(&job, "before");

    // The listing needs several wrapped packets.
    let dir = format!("{BUCKET}/{}", vec!["d".repeat(200); 4].join("/"));
    (0..100).for_each(|n| assert!(job.mkdirs(&format!("{dir}/{n}")).unwrap()));
    for fs in [&job, &launcher] {
        assert_eq!(fs.list(&dir).unwrap().len(), 100);
    }

    let forged = token.object("copyToken", json!([]));
    forged.call("setPassword", json!([java::bytes(&[0; 32])]));
    assert_refused(
        holder(&jvm, &forged).try_connect(&ofs),
        "the password of the token is wrong",
    );
    let weaker = site
        .ofs("integrity")
        .with("ozone.client.failover.max.attempts", "1");
    assert_refused(
        holder(&jvm, &token).try_connect(&weaker),
        "No common protection layer",
    );

    let leader = site.cluster.om_leader();
    site.cluster.kill9(Daemon::OmNode(leader));
    assert_works(&job, "after");
    let renewer = jvm.as_ugi(&site.login(&jvm, OTHER));
    manage(&site, &renewer, "renew", &token).unwrap();
    assert_refused(manage(&site, &jvm, "renew", &token), "non-matching renewer");
    assert_refused(manage(&site, &renewer, "cancel", &forged), "has not issued");

    // Spark replaces the tokens of a running executor.
    let executor = holder(&jvm, &token);
    let refreshed = executor.connect(&ofs);
    let next = launcher.object("getDelegationToken", json!([OTHER]));
    users(&executor)
        .object("getCurrentUser", json!([]))
        .call("addToken", json!([next.handle()]));
    job.list(BUCKET).unwrap();
    manage(&site, &renewer, "cancel", &token).unwrap();
    assert_refused(job.list(BUCKET), ENDED);
    assert_works(&refreshed, "refreshed");
}

#[test]
#[ignore = "make conformance"]
fn a_token_expires_and_an_unmapped_principal_is_refused() {
    let site = Site::start(
        1,
        &[("ozone.manager.delegation.token.renew-interval", "2s")],
    );
    let (jvm, ofs) = (site.jvm(1, &mut site.java("none")), site.ofs("privacy"));
    let launcher = jvm.as_ugi(&site.login(&jvm, OWNER)).connect(&ofs);
    let (token, job) = wait_for(TIMEOUT, || {
        let token = launcher.object("getDelegationToken", json!([OWNER]));
        let job = holder(&jvm, &token)
            .try_connect(&ofs)
            .map_err(|error| error.trace)?;
        Ok((token, job))
    });
    let refusal = wait_for(TIMEOUT, || {
        job.list(BUCKET)
            .err()
            .ok_or_else(|| "the token works".to_owned())
    });
    assert!(refusal.trace.contains(ENDED), "{refusal:?}");
    assert_refused(manage(&site, launcher.jvm(), "renew", &token), ENDED);

    site.kdc.add("root/host");
    assert_refused(
        jvm.as_ugi(&site.login(&jvm, "root/host")).try_connect(&ofs),
        "maps to no user",
    );
}

#[test]
#[ignore = "make conformance"]
fn a_proxy_user_acts_only_for_its_users_and_from_its_hosts() {
    let site = Site::start(
        1,
        &[
            ("hadoop.proxyuser.games.hosts", "10.9.0.1"),
            ("hadoop.proxyuser.games.users", OWNER),
        ],
    );
    let [listed, unlisted] = [1, 2].map(|host| site.jvm(host, &mut site.java("none")));
    let connect = |jvm: &Jvm, real: &str, user: &str| {
        let proxy = users(jvm).object(
            "createProxyUser",
            json!([user, site.login(jvm, real).handle()]),
        );
        jvm.as_ugi(&proxy).try_connect(&site.ofs("privacy"))
    };
    let fs = connect(&listed, OTHER, OWNER).unwrap();
    assert_works(&fs, "proxy");
    let token = fs.object("getDelegationToken", json!([OTHER]));
    assert_works(
        &holder(&listed, &token).connect(&site.ofs("privacy")),
        "job",
    );
    for (jvm, real, user) in [
        (&listed, OTHER, "root"),
        (&listed, OWNER, OTHER),
        (&unlisted, OTHER, OWNER),
    ] {
        assert_refused(connect(jvm, real, user), "is not allowed to impersonate");
    }
    wait_for(TIMEOUT, || {
        let log = site.audit_log();
        log.contains(r#""realUser":"games""#)
            .then_some(())
            .ok_or(log)
    });
}

#[test]
#[ignore = "make conformance"]
fn a_listed_network_needs_no_client_settings_and_the_doctor_warns() {
    let site = Site::start(
        1,
        &[
            ("hadoop.security.authentication", "simple"),
            ("ozone.security.simple.networks", "10.9.0.0/31"),
        ],
    );
    let [listed, unlisted] = [1, 2].map(|host| site.network.on(host, Jvm::start));
    let ofs = site.cluster.ofs();
    assert_works(&listed.as_user(OWNER).connect(&ofs), "plaintext");
    assert_refused(
        listed
            .as_user(OTHER)
            .connect(&ofs)
            .read("/vol/bucket/plaintext"),
        "PERMISSION_DENIED",
    );
    assert_refused(
        unlisted.as_user(OWNER).try_connect(&ofs),
        "SIMPLE authentication is not enabled for 10.9.0.2",
    );

    // Each task of YARN has tokens of other services, and therefore starts SASL.
    let task = |jvm: &Jvm| {
        holder(
            jvm,
            &jvm.class("org.apache.hadoop.security.token.Token")
                .object("new", json!([])),
        )
    };
    assert_eq!(
        task(&listed).connect(&ofs).list(BUCKET).unwrap(),
        ["plaintext"]
    );
    assert_refused(
        task(&unlisted).try_connect(&ofs),
        "SIMPLE authentication is not enabled for 10.9.0.2",
    );

    let tls = ofs
        .with("ozone.security.enabled", "true")
        .with("hdds.grpc.tls.enabled", "true");
    let encrypted = listed.as_user(OWNER).connect(&tls);
    assert_works(&encrypted, "tls");
    assert_refused(
        encrypted.try_object("getDelegationToken", json!([OWNER])),
        "only with Kerberos",
    );
    site.cluster
        .doctor()
        .finds("simple_authentication", &["10.9.0.0/31"]);
}

#[test]
#[ignore = "make conformance"]
fn an_ordinary_user_with_a_ticket_syncs_and_recovers_a_file() {
    let site = Site::start(1, &[("ozone.om.lease.soft.limit", "1ms")]);
    let (jvm, ofs) = (
        site.jvm(1, &mut site.java("none")),
        site.ofs("privacy").with_hsync(),
    );
    let [writer, successor, other] =
        [OWNER, OWNER, OTHER].map(|user| jvm.as_ugi(&site.login(&jvm, user)).connect(&ofs));
    let path = "/vol/bucket/log";
    let stream = writer.create(path, false).unwrap();
    for record in [b"one", b"two"] {
        stream.write(record).unwrap();
        stream.hsync().unwrap();
    }
    assert_eq!(successor.read(path).unwrap(), b"onetwo");
    assert_refused(
        other.try_call("recoverLease", json!([path])),
        "PERMISSION_DENIED",
    );
    assert_eq!(successor.call("recoverLease", json!([path])), true);
    assert_eq!(successor.read(path).unwrap(), b"onetwo");
    successor.object("getFileChecksum", json!([path]));
}

#[test]
#[ignore = "make conformance"]
fn datanodes_fetch_a_large_map_over_tls_while_the_leader_is_paused() {
    let mut site = Site::start(3, &[]);
    let jvm = site.jvm(1, &mut site.java("none"));
    let fs = jvm
        .as_ugi(&site.login(&jvm, OWNER))
        .connect(&site.ofs("privacy"));
    fs.write("/vol/bucket/file", b"").unwrap();
    site.cluster.start_one(Daemon::Mount);
    let content = crate::reads::write_pieces(
        &site.cluster.mountpoint().join("vol/bucket/file"),
        (300, 1000, 1500),
        300,
    );
    site.cluster.stop(Daemon::Mount);
    let stream = fs.open("/vol/bucket/file").unwrap();
    let leader = Daemon::OmNode(site.cluster.om_leader());
    site.cluster
        .signal(leader, nix::sys::signal::Signal::SIGSTOP);
    assert!(stream.read(content.len()).unwrap() == content);
    site.cluster.kill9(leader);
}

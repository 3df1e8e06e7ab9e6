//! The long tests of [`crate::sign_in`].

use std::path::Path;

use ozone_tests::credentials::self_signed;
use ozone_tests::ports::free_ports;
use ozone_tests::s3::Gateway;
use ozone_tests::{Daemon, Daemons};

use crate::sign_in::{options, run, run_alone, start};

#[test]
fn a_form_a_query_the_container_endpoint_and_the_forwarder_give_a_role_until_it_ends() {
    run_alone("roles");
}

#[test]
fn a_team_gets_a_bucket_by_its_claims_and_no_claim_takes_an_existing_user() {
    run_alone("people");
}

#[test]
fn the_rules_that_a_leaving_administrator_has_set_are_named() {
    let mut options = options();
    options.properties.extend([
        ("ozone.administrators", "games"),
        ("ozone.security.allow.other.users", "true"),
    ]);
    let mut cluster = Daemons::with_oms(options, 1);
    let gateway = Gateway::start(&cluster, "root");
    run(&cluster, &gateway, "sign_in.py", &["rules_of_games"]);
    cluster.unset("ozone.administrators");
    cluster.kill9(Daemon::OmNode(1));
    cluster.start_one(Daemon::OmNode(1));
    cluster.succeed(&["user", "sync"]);
    let printed = cluster.succeed(&["user", "disable", "games"]);
    assert!(printed.contains("games has set rule "), "{printed}");
}

#[test]
fn no_token_sheds_a_deny_regains_a_withdrawn_group_or_serves_a_disabled_person() {
    run_alone("claims");
}

#[test]
fn claimed_groups_end_with_their_keys_but_their_deny_stays() {
    run_alone("expiry");
}

#[test]
fn a_subject_obtains_a_bounded_number_of_keys() {
    run_alone("flood");
}

#[test]
fn a_removed_rule_returns_only_with_an_older_backup_and_an_option() {
    let mut options = options();
    options
        .properties
        .push(("ozone.backup.dir", "{dir}/backups"));
    let mut cluster = Daemons::new(options);
    cluster.start_servers();
    let step = |cluster: &Daemons, name| {
        run(
            cluster,
            &Gateway::start(cluster, "root"),
            "sign_in.py",
            &[name],
        );
    };
    step(&cluster, "before_restore");
    let older = std::fs::read_to_string(cluster.dir().join("older")).unwrap();
    for (id, name) in [
        (None, "after_newest_restore"),
        (Some(&*older), "after_older_restore"),
    ] {
        cluster.kill9(Daemon::Om);
        let mut line = Vec::from_iter(["admin", "backup", "restore", "om"].into_iter().chain(id));
        if id.is_some() {
            let refused = cluster.ozone(&line);
            let error = String::from_utf8_lossy(&refused.stderr);
            assert!(
                !refused.status.success() && error.contains("lacks revocations"),
                "{error}"
            );
            line.push("--undo-revocations");
        }
        assert!(cluster.succeed(&line).contains("ozone issuer list"));
        cluster.start_one(Daemon::Om);
        step(&cluster, name);
    }
}

#[test]
fn unsafe_settings_are_refused_and_new_keys_of_an_issuer_are_followed() {
    run_alone("settings");
}

#[test]
fn keys_work_and_are_issued_after_a_failover_while_the_issuer_is_down() {
    let mut cluster = Daemons::with_oms(options(), 3);
    run(
        &cluster,
        &Gateway::start(&cluster, "root"),
        "sign_in.py",
        &["before_outage"],
    );
    let leader = Daemon::OmNode(cluster.om_leader());
    cluster.kill9(leader);
    run(
        &cluster,
        &Gateway::start(&cluster, "root"),
        "sign_in.py",
        &["during_outage"],
    );
    cluster.start_one(leader);
    cluster.assert_equal_oms();
}

#[test]
fn programs_exchange_the_tokens_of_kubernetes_across_a_refresh() {
    let (cluster, plain) = start();
    let [certificate, key] = self_signed(cluster.dir(), "gateway");
    let set =
        |kind: &str, file: &Path| format!("--set=ozone.web.tls.{kind}.file={}", file.display());
    let tls = [set("certificate", &certificate), set("key", &key)];
    let secure = Gateway::start_with(
        &cluster,
        "root",
        &["--set=ozone.web.tls.enabled=true", &tls[0], &tls[1]],
    );
    let url = format!("https://{}", secure.s3.endpoint);
    let ports = Vec::from_iter(free_ports(6).iter().map(u16::to_string)).join(",");
    run(
        &cluster,
        &plain,
        "sign_in_programs.py",
        &[&url, certificate.to_str().unwrap(), &ports],
    );
}

//! Sessions whose requests reach two Recons.

use std::fs;

use ozone_tests::ports::free_ports;
use ozone_tests::shell::parse_key;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};
use serde_json::json;

use crate::fixture::{Api, TIMEOUT, secure_daemons};
use crate::sign_in::{USER, act, as_tool, await_status, sign_in};

const RECONS: [Daemon; 2] = [Daemon::Recon, Daemon::SecondRecon];

struct Site {
    daemons: Daemons,
    ports: Vec<u16>,
    root: [String; 2],
}

fn create_key(daemons: &Daemons, user: &str) -> [String; 2] {
    parse_key(&daemons.succeed(&["s3", "createkey", "--console", "-u", user]))
}

/// Returns the first status for which the OM has answered. `path` must be no part of the diagnosis.
fn confirmed_status(api: &Api, path: &str) -> u16 {
    wait_for(TIMEOUT, || match api.status(path) {
        503 => Err(format!("{path}: the OM has not answered")),
        status => Ok(status),
    })
}

impl Site {
    fn start() -> Self {
        let daemons = secure_daemons(1);
        let file = format!("{}/recon.pem", daemons.dir().display());
        daemons.succeed(&["admin", "cert", "recon", &file]);
        let (ports, root) = (free_ports(2), create_key(&daemons, "root"));
        let mut site = Self {
            daemons,
            ports,
            root,
        };
        (0..2).for_each(|n| site.start_recon(n));
        site
    }

    /// Returns once the Recon listens, and has cached the key of root.
    fn start_recon(&mut self, n: usize) {
        let (dir, port) = (self.daemons.dir().display().to_string(), self.ports[n]);
        self.daemons.spawn_with(
            RECONS[n],
            &[
                &format!("--set=ozone.security.client.certificate.file={dir}/recon.pem"),
                &format!("--set=ozone.recon.db.dir={dir}/recon{n}"),
                &format!("--set=ozone.recon.http-address=127.0.0.1:{port}"),
            ],
        );
        wait_for(TIMEOUT, || {
            std::net::TcpStream::connect(("127.0.0.1", port))
                .and_then(|_| fs::metadata(format!("{dir}/recon{n}/state/administrators.json")))
                .map_err(|it| it.to_string())
        });
    }

    fn restart_recon(&mut self, n: usize) {
        self.daemons.kill9(RECONS[n]);
        self.start_recon(n);
    }

    /// Signs in at the first Recon, and returns the session at both.
    fn sign_in(&self, key: &[String; 2]) -> [Api; 2] {
        let at = |mut api: Api, n: usize| {
            api.port = self.ports[n];
            api
        };
        let first = sign_in(&at(Api::of_daemons(&self.daemons), 0), key);
        [first.clone(), at(first, 1)]
    }
}

#[test]
fn a_session_works_at_each_recon_until_its_sign_out_revocation_or_expiry() {
    let mut site = Site::start();
    let [leaving, staying] = [(); 2].map(|()| site.sign_in(&site.root));
    let action = json!({ "action": "startReplication" });
    for api in &leaving {
        api.get("browse");
        assert_eq!(act(&api.with("x-csrf-token", "guessed"), &action), 403);
        assert_eq!(act(api, &action), 200);
    }
    assert_eq!(leaving[1].send("DELETE", "session", "").status, 200);
    assert_eq!(leaving.each_ref().map(|it| act(it, &action)), [401; 2]);
    site.restart_recon(0);
    staying[0].get("browse");
    assert_eq!(leaving[0].status("browse"), 401);

    let keys = [(); 2].map(|()| create_key(&site.daemons, USER));
    let revocations = [
        &["s3", "deletekey", "-u", USER, &keys[0][0]][..],
        &["user", "disable", USER],
    ];
    for (key, revocation) in keys.iter().zip(revocations) {
        let session = site.sign_in(key);
        session[1].get("browse");
        assert_eq!(session[1].status("findings"), 403);
        site.daemons.succeed(revocation);
        let statuses = session.each_ref().map(|it| confirmed_status(it, "people"));
        assert_eq!(statuses, [401; 2]);
    }

    // The lifetime counts from the sign-in, not from the first request at a Recon.
    site.daemons.set("ozone.recon.session.lifetime", "1s");
    site.restart_recon(1);
    assert_eq!(staying[1].status("browse"), 401);
}

#[test]
fn a_removed_administrator_loses_the_pages_of_each_recon_with_the_next_request() {
    let mut site = Site::start();
    // SCM then stores settings.
    site.daemons.set("ozone.host.members.file", "members.xml");
    for daemon in [Daemon::Scm, Daemon::OmNode(1)] {
        site.daemons.kill9(daemon);
        site.daemons.start_one(daemon);
    }
    let set = format!("ozone.administrators={USER}");
    site.daemons.succeed(&["config", "set", &set, "--force"]);
    let key = create_key(&site.daemons, USER);
    let [first, second] = site.sign_in(&key);
    let mut guest = Api::of_daemons(&site.daemons);
    guest.port = second.port;
    let sessions = [first, second, as_tool(&guest, &key)];
    sessions
        .iter()
        .for_each(|it| await_status(it, "keys/open", 200));
    let unset = site
        .daemons
        .ozone(&["config", "unset", "ozone.administrators", "--force"]);
    assert!(unset.status.success(), "{unset:?}");
    // With `--force`, the command only warns if the OM or SCM stalls.
    if String::from_utf8_lossy(&unset.stderr).contains("ozone user sync") {
        wait_for(TIMEOUT, || {
            let sync = site.daemons.ozone(&["user", "sync"]);
            sync.status
                .success()
                .then_some(())
                .ok_or(format!("{sync:?}"))
        });
    }
    let statuses = sessions
        .each_ref()
        .map(|it| confirmed_status(it, "keys/open"));
    assert_eq!(statuses, [403; 3]);
    site.daemons.kill9(Daemon::OmNode(1));
    let statuses = sessions.each_ref().map(|it| it.status("events"));
    assert_eq!(statuses, [403; 3], "an outage brings no right back");
}

#[test]
fn without_an_om_a_session_shows_the_diagnosis_at_each_recon_and_its_sign_out_is_not_lost() {
    let mut site = Site::start();
    let user = site.sign_in(&create_key(&site.daemons, USER));
    site.daemons.kill9(Daemon::OmNode(1));
    let root = site.sign_in(&site.root);
    root[1].get("findings");
    assert_eq!([&root[1], &user[1]].map(|it| it.status("browse")), [503; 2]);
    assert_eq!(user[1].send("DELETE", "session", "").status, 503);

    let sign_out = || root[0].send("DELETE", "session", "").status;
    assert_eq!(sign_out(), 503, "the other Recon still accepts the cookie");
    site.restart_recon(0);
    assert_eq!(sign_out(), 503);
    assert_eq!(root[0].status("findings"), 401);
    site.daemons.start_one(Daemon::OmNode(1));
    await_status(&root[1], "findings", 401);
    user[1].get("browse");
    wait_for(TIMEOUT, || {
        (sign_out() == 200)
            .then_some(())
            .ok_or("still pending".to_owned())
    });
}

#[test]
fn an_outage_revives_no_session_that_has_ended_at_another_recon() {
    let mut site = Site::start();
    let user = site.sign_in(&create_key(&site.daemons, USER));
    let root = site.sign_in(&site.root);
    // Recon answers this from its own copy of the namespace.
    let usage = "people";
    for session in [&user, &root] {
        await_status(&session[1], usage, 200);
    }
    assert_eq!(user[0].send("DELETE", "session", "").status, 200);
    site.daemons.kill9(Daemon::OmNode(1));
    assert_eq!(root[0].send("DELETE", "session", "").status, 503);
    for session in [&user, &root] {
        await_status(&session[1], usage, 503);
    }
    root[1].get("findings");
}

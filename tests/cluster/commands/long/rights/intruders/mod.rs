//! Two users on one mount and two by S3 try to read, change, take over and fill up each other's data.
//!
//! `ROUNDS` and `MINUTES` set the length of the run, `RATE` limits the attempts per second, and `SEED` repeats them.

mod audit;
mod by_s3;
mod on_mount;
mod victims;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ozone_tests::ClusterOptions;
use ozone_tests::content::{number, rng, rounds};
use rand::rngs::StdRng;
use rand::seq::{IndexedMutRandom, IndexedRandom};

use self::audit::{Expected, Logs};
use self::by_s3::Client;
use self::on_mount::Process;
use self::victims::Guard::{self, Bucket, Directory, Keys, StickyBit};
use self::victims::{MARKER, Place};
use crate::rights::{ADMIN, Login, Secure};

/// Accounts of every Debian system, each with a group of its own. The first two use the mount.
const USERS: [&str; 4] = ["games", "man", "lp", "mail"];
/// The data and the audit log are checked after each round.
const ATTEMPTS_PER_ROUND: u32 = 250;

const ALWAYS: &[Guard] = &[Bucket, Keys, Directory, StickyBit];
const IN_DIRECTORIES: &[Guard] = &[Bucket, Keys, Directory];
const IN_BUCKETS: &[Guard] = &[Bucket, Keys];
const IN_CLOSED: &[Guard] = &[Bucket, Directory];

enum Outcome {
    DeniedOnMount,
    DeniedByOm(Expected),
    InvalidOnMount,
    DeniedByS3(Expected),
    InvalidByS3(Expected),
    Wrong(String),
}

enum Interface {
    Mount(Process),
    S3(Box<Client>),
}

struct Run<'a> {
    secure: &'a Secure,
    places: &'a [Place],
    users: Vec<(&'static str, Interface)>,
    rng: StdRng,
    logs: Logs,
    counts: BTreeMap<&'static str, usize>,
}

impl Run<'_> {
    /// The owner reads a key first, so that the caches hold it.
    fn attempt(&mut self) -> Outcome {
        let (secure, rng) = (self.secure, &mut self.rng);
        let place = self.places.choose(rng).unwrap();
        let (mut owners, mut others): (Vec<_>, Vec<_>) =
            self.users.iter_mut().partition(|it| it.0 == place.owner);
        let key = place.keys().choose(rng).unwrap().clone();
        let content = match &mut owners[0].1 {
            Interface::Mount(process) => process.read(place, &key),
            Interface::S3(client) => client.read(place, &key),
        };
        assert!(content.contains(MARKER), "{place:?}: {key}: {content}");
        match &mut others.choose_mut(rng).unwrap().1 {
            Interface::Mount(process) => process.attempt(secure, place, rng),
            Interface::S3(client) => client.attempt(place, rng),
        }
    }

    fn round(&mut self) {
        let interval = Duration::from_secs(1).div_f64(number("RATE", 10_000) as f64);
        let (start, mut expected, mut wrong) = (Instant::now(), Vec::new(), Vec::new());
        for done in 0..ATTEMPTS_PER_ROUND {
            std::thread::sleep((interval * done).saturating_sub(start.elapsed()));
            let (kind, line) = match self.attempt() {
                Outcome::DeniedOnMount => ("mount, denied", None),
                Outcome::DeniedByOm(line) => ("mount, denied and logged", Some(line)),
                Outcome::InvalidOnMount => ("mount, impossible for any user", None),
                Outcome::DeniedByS3(line) => ("S3, denied and logged", Some(line)),
                Outcome::InvalidByS3(line) => ("S3, invalid or missing key, logged", Some(line)),
                Outcome::Wrong(what) => {
                    wrong.push(what);
                    continue;
                }
            };
            expected.extend(line);
            *self.counts.entry(kind).or_default() += 1;
        }
        assert!(wrong.is_empty(), "not refused: {wrong:#?}");
        self.logs.await_all(&expected);
    }
}

#[test]
fn no_attempt_on_the_data_of_another_user_succeeds() {
    attack(false);
}

#[test]
fn a_mount_that_asks_the_om_has_the_attempts_in_the_audit_log_too() {
    attack(true);
}

fn attack(asks_om: bool) {
    let mut options = ClusterOptions::with_fso_buckets();
    let sets = ["ozone.audit.format=JSON", "ozone.audit.file.size=100GB"];
    options.sets.extend(sets.map(String::from));
    let secure = Secure::start_with(options, Login::Certificate);
    let keys = USERS.map(|user| (user, secure.s3(user)));
    let places = victims::create(&secure, &keys);
    let checked = asks_om.then(|| secure.checked_mount());
    let mount = checked
        .as_ref()
        .map_or(secure.cluster.mountpoint(), |it| it.path().to_owned());
    let interface = |(user, s3)| match USERS[..2].contains(&user) {
        true => (
            user,
            Interface::Mount(Process::start(user, &mount, asks_om)),
        ),
        false => (user, Interface::S3(Box::new(Client::new(&secure, s3)))),
    };
    let mut run = Run {
        secure: &secure,
        places: &places,
        users: keys.map(interface).into(),
        rng: rng(),
        logs: Logs::open(&secure.audit_dir()),
        counts: BTreeMap::new(),
    };
    let root = secure.s3(ADMIN);
    let describe = || victims::describe(&secure, &root, &places);
    let (before, start) = (describe(), Instant::now());
    for _ in rounds(1) {
        run.round();
        for (name, now) in describe() {
            assert_eq!(now, before[&name], "{name} has changed");
        }
        println!("after {} s: {:?}", start.elapsed().as_secs(), run.counts);
    }
    println!(
        "the audit log has {} of the mount's refusals: the kernel or the mount made the others without a request to the OM",
        run.logs.other_refusals
    );
}

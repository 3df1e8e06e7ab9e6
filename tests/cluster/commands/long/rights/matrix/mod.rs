//! Every entry of the table in docs/guide/permissions.md, by every kind of user on every interface.

mod actions;
mod fixture;
mod table;

use std::collections::BTreeMap;
use std::process::Command;

use ozone_tests::ClusterOptions;
use ozone_tests::cluster::SecondMount;
use ozone_tests::content::{number, rng};
use ozone_tests::s3::S3;
use rand::seq::IteratorRandom;

use self::actions::{ACTIONS, action};
use self::fixture::{Fixture, VOLUME_OWNER, create_s3_volume};
use self::table::{Column, Entry, LEVELS, Level, Term, Terms, all_rights, entries};
use crate::rights::{ADMIN, Login, MEMBER, OTHER, OWNER, Secure, allowed, is_denied, request};

const USERS: [&str; 4] = [OWNER, MEMBER, OTHER, ADMIN];
/// The caller without a signature, a certificate or a ticket.
const ANONYMOUS: &str = "anonymous";

enum Interface {
    Shell,
    S3(S3),
    TrustedMount,
    /// Root's processes use it, so that only the OM can refuse.
    OwnMount(SecondMount),
}

/// Returns what `user` has on a new fixture.
fn held_by(user: &str) -> Terms {
    let owning = |owned, levels: &[Level]| {
        let rights = levels.iter().flat_map(|level| all_rights(*level));
        Terms::from_iter(rights.chain([Term::Owner(owned)]))
    };
    let read_and_list = |level| ['r', 'l'].map(|letter| Term::Right(level, letter));
    let group = Terms::from_iter(LEVELS.into_iter().flat_map(read_and_list));
    match user {
        ADMIN => [Term::Administrator].into(),
        VOLUME_OWNER => owning(Level::Volume, &LEVELS),
        OWNER => &(&owning(Level::Bucket, &LEVELS[1..]) | &owning(Level::Key, &[])) | &group,
        MEMBER => group,
        OTHER => [Term::Right(Level::Volume, 'r')].into(),
        _ => Terms::new(),
    }
}

impl Interface {
    fn column(&self) -> Column {
        match self {
            Self::Shell => Column::Shell,
            Self::S3(_) => Column::S3,
            Self::TrustedMount | Self::OwnMount(_) => Column::Mount,
        }
    }

    fn should_allow(&self, entry: &Entry, held: &Terms) -> bool {
        match self {
            Self::OwnMount(_) => entry.kernel_rule.allows(held) || entry.rule.allows(held),
            _ => entry.kernel_rule.allows(held),
        }
    }

    /// Returns whether the action succeeds. Any failure must be a refusal.
    fn attempt(&self, secure: &Secure, user: &str, name: &str, action: &str) -> bool {
        match self {
            Self::Shell => match name.strip_prefix("ozone ") {
                Some(name) => secure.may(user, &format!("{name} {action}")),
                None => secure.may(user, &format!("sh {name} {action}")),
            },
            Self::TrustedMount => secure.may_in_mount(user, action),
            Self::OwnMount(mount) => {
                let mut command = Command::new("sh");
                command.args(["-c", action]).current_dir(mount.path());
                allowed(&command.output().unwrap(), action)
            }
            Self::S3(s3) => {
                let mut request = request(action);
                request.add_required_checksum();
                if user != ANONYMOUS {
                    s3.sign(&mut request);
                }
                let response = s3.send(&request);
                assert!(
                    response.status < 300 || is_denied(&response),
                    "{action}: {}",
                    response.text
                );
                !is_denied(&response)
            }
        }
    }
}

/// One user with certain rights on one interface.
struct Case<'a> {
    secure: &'a Secure,
    interface: &'a Interface,
    user: &'a str,
    held: &'a Terms,
}

impl Case<'_> {
    /// Returns the entries whose outcome contradicts the page.
    fn contradictions(&self, fixture: &Fixture, entries: &[&Entry]) -> Vec<String> {
        let Self {
            secure,
            interface,
            user,
            held,
        } = self;
        let check = |entry: &&Entry| {
            let action = fixture.fill_in(action(entry));
            let expected = interface.should_allow(entry, held);
            let is_wrong = interface.attempt(secure, user, entry.name, &action) != expected;
            is_wrong.then(|| format!("{} {action}: expected {expected} for {held:?}", entry.name))
        };
        let offered = entries.iter().filter(|it| it.column == interface.column());
        offered.filter_map(check).collect()
    }
}

/// Tries all operations as each user, on the interfaces that depend on the login, and on `further`.
fn check_users<'a>(secure: &Secure, further: impl IntoIterator<Item = (&'a str, Interface)>) {
    create_s3_volume(secure);
    let mut cases = Vec::from_iter(further);
    cases.extend(USERS.map(|user| (user, Interface::Shell)));
    let (table, mut wrong) = (entries(), Vec::new());
    for (at, (user, interface)) in cases.iter().enumerate() {
        let entries = Vec::from_iter(table.iter().filter(|it| it.column == interface.column()));
        let fixture = Fixture::new(secure, format!("{user}-{at}"), &entries);
        let held = &held_by(user);
        let case = Case {
            secure,
            interface,
            user,
            held,
        };
        wrong.extend(case.contradictions(&fixture, &entries));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    secure.await_audit(&[OTHER, "GET_ACL", "no entry of the ACL grants it"]);
}

fn own_mounts(secure: &Secure) -> [(&'static str, Interface); 4] {
    USERS.map(|user| (user, Interface::OwnMount(secure.mount(user))))
}

#[test]
fn certificates_give_the_rights_of_the_page() {
    let secure = Secure::start();
    let shell = [(VOLUME_OWNER, Interface::Shell)];
    check_users(&secure, own_mounts(&secure).into_iter().chain(shell));
}

#[test]
fn tickets_give_the_rights_of_the_page() {
    let secure = crate::rights::kerberos::start(&USERS);
    check_users(&secure, own_mounts(&secure));
    secure.await_audit(&["SCMAudit", "LOGIN", OTHER]);
}

#[test]
fn s3_keys_uids_and_claimed_names_give_the_rights_of_the_page() {
    let secure = Secure::start_with(ClusterOptions::with_fso_buckets(), Login::Name);
    let signers = USERS.into_iter().chain([VOLUME_OWNER, ANONYMOUS]);
    let s3 = signers.map(|user| (user, Interface::S3(secure.s3(user))));
    check_users(
        &secure,
        s3.chain(USERS.map(|user| (user, Interface::TrustedMount))),
    );
}

/// Tries `CASES` random sets of rights. `make soak` tries all.
#[test]
fn each_operation_needs_the_rights_of_the_page_and_no_others() {
    let (secure, table) = (&Secure::start(), entries());
    create_s3_volume(secure);
    let interfaces = [
        Interface::Shell,
        Interface::S3(secure.s3(OTHER)),
        Interface::TrustedMount,
    ];
    let mut cases: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in &table {
        for held in entry.kernel_rule.boundaries() {
            // Refusals change nothing, so their interfaces share a fixture.
            let changer = entry.kernel_rule.allows(&held).then_some(entry.column);
            cases.entry((held, changer)).or_default().push(entry);
        }
    }
    let mut wrong = Vec::new();
    let sample = cases.iter().sample(&mut rng(), number("CASES", 10));
    for (at, ((held, _), entries)) in sample.into_iter().enumerate() {
        let fixture = Fixture::new(secure, format!("case-{at}"), entries);
        fixture.grant(secure, held);
        for interface in &interfaces {
            let case = Case {
                secure,
                interface,
                user: OTHER,
                held,
            };
            wrong.extend(case.contradictions(&fixture, entries));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_page_and_the_actions_name_the_same_entries() {
    let mut documented = Vec::from_iter(entries().iter().map(|it| (it.operation, it.name)));
    let rows = ACTIONS.iter();
    let mut tested = Vec::from_iter(rows.flat_map(|row| row.1.iter().map(|it| (row.0, it.0))));
    documented.sort_unstable();
    tested.sort_unstable();
    assert_eq!(documented, tested);
}

//! The names of [`Names`], with one mount that changes `p` and one that changes `q`. A directory that several clients
//! keep changing is never delegated.

use std::time::Duration;

use rand::RngExt;

use super::Program;
use super::names::{FILES, Names, get, list, name, stat};
use crate::check::model::{Key, Op};
use crate::long::client::Client;

/// One step in this many is any step of [`Names`], such as a rename between the directories.
const INTRUSION: u32 = 60;

pub(super) struct Holders(Names);

impl Holders {
    pub(super) fn new() -> Self {
        Self(Names::new(false))
    }

    fn change(&self, client: &mut Client<'_>, dir: &str, keys: &[Key]) {
        let (key, other) = (client.pick(keys), client.pick(keys));
        let path = name(key);
        let (op, request) = match client.rng.random_range(0..6) {
            0 | 1 if key != other => (
                Op::Rename(key, other),
                format!("rename {path} {}", name(other)),
            ),
            0..3 => return self.0.publish(client, dir, key),
            3 => {
                client.run(
                    Op::PutIfAbsent(key, 0),
                    &format!("open new {path} WRONLY CREAT EXCL"),
                );
                (Op::Other("close"), "close new".to_owned())
            }
            _ => (Op::Unlink(key), format!("unlink {path}")),
        };
        client.run(op, &request);
    }
}

/// Picks a name to read, in one step of four. The delay lets the holders buffer first.
fn visit(client: &mut Client<'_>) -> Option<Key> {
    client.rng.random_ratio(1, 4).then(|| {
        std::thread::sleep(Duration::from_millis(client.rng.random_range(0..40)));
        client.pick(&FILES)
    })
}

impl Program for Holders {
    fn open(&mut self, client: &mut Client<'_>) -> bool {
        self.0.open(client)
    }

    fn step(&mut self, client: &mut Client<'_>) {
        if client.rng.random_ratio(1, INTRUSION) {
            return self.0.step(client);
        }
        let mount = client.id % client.shared.roots.lock().unwrap().len();
        match (mount, client.rng.random_range(0..12)) {
            (0 | 1, 0) => self.finish(client),
            (0, 1..7) => self.change(client, "p", &[Key::A, Key::B]),
            (1, 1..7) => self.change(client, "q", &[Key::C]),
            (_, choice) => match (visit(client), choice % 3) {
                (None, _) => {}
                (Some(key), 0) => get(client, key),
                (Some(key), 1) => stat(client, key),
                (Some(_), _) => list(client),
            },
        }
    }

    fn finish(&mut self, client: &mut Client<'_>) {
        self.0.finish(client);
    }

    fn remote_step(&mut self, client: &mut Client<'_>) {
        if client.rng.random_ratio(1, INTRUSION) {
            self.0.remote_step(client);
        } else if let Some(key) = visit(client) {
            get(client, key);
        }
    }

    fn observe(&mut self, client: &mut Client<'_>) {
        self.0.observe(client);
    }
}

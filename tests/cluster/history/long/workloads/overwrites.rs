//! Three bytes of one file are registers. Two of them share a page. A single byte cannot be read half written.

use rand::RngExt;

use super::{Program, direct_kind, open_readers};
use crate::check::Via;
use crate::check::model::Descriptor::{self, Direct, Fresh, Kept, Locked};
use crate::check::model::{Key, Op, Outcome};
use crate::long::client::Client;
use crate::long::worker::runs;

pub(super) const BYTES: [Key; 3] = [Key::A, Key::B, Key::C];

pub(super) fn offset(key: Key) -> usize {
    [0, 100, 10_000][key as usize]
}

/// Writes through the descriptor `file`.
pub(super) fn write(client: &mut Client<'_>, key: Key) {
    if let Some(value) = client.new_value() {
        client.run(
            Op::Write(key, value),
            &format!("write_byte file {} {value}", offset(key)),
        );
    }
}

pub(super) fn read(client: &mut Client<'_>, descriptor: Descriptor, key: Key) {
    let decode = |text: &str| {
        runs(text)
            .first()
            .map_or(Outcome::Missing, |run| Outcome::Value(run.0))
    };
    let source = match descriptor {
        Fresh => "cat file",
        Locked => "read file",
        Direct => "read direct",
        Kept => "read reader",
    };
    client.call(
        Op::ReadByte(key, descriptor),
        &format!("{source} {} 1", offset(key)),
        decode,
    );
}

pub(super) struct Overwrites;

impl Program for Overwrites {
    fn open(&mut self, client: &mut Client<'_>) -> bool {
        let access = client.pick(&["WRONLY", "RDWR"]);
        client.run(Op::Other("open"), &format!("open file file {access}")) && open_readers(client)
    }

    fn step(&mut self, client: &mut Client<'_>) {
        let key = client.pick(&BYTES);
        match client.rng.random_range(0..19) {
            0..6 => write(client, key),
            6..12 => read(client, Kept, key),
            12..15 => read(client, Fresh, key),
            15..18 => read(client, direct_kind(client), key),
            _ => self.finish(client),
        }
    }

    fn finish(&mut self, client: &mut Client<'_>) {
        client.run(Op::Sync, "fsync file");
    }

    fn remote_step(&mut self, client: &mut Client<'_>) {
        let start = client.now();
        let read = client.remote().read(client.via, &client.path("file"));
        for key in BYTES {
            let outcome = match &read {
                Ok(bytes) => bytes
                    .get(offset(key))
                    .map_or(Outcome::Missing, |&byte| Outcome::Value(byte)),
                Err(outcome) => outcome.clone(),
            };
            client.record(start, Op::ReadByte(key, Fresh), outcome);
        }
    }

    fn observe(&mut self, client: &mut Client<'_>) {
        match client.via {
            Via::Mount(_) => BYTES.into_iter().for_each(|key| read(client, Fresh, key)),
            _ => self.remote_step(client),
        }
    }
}

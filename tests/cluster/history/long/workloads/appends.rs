//! One file that all clients append to, truncate and read.

use rand::RngExt;

use super::{Program, direct_kind, open_readers};
use crate::check::Via;
use crate::check::model::Descriptor::{Fresh, Kept};
use crate::check::model::{Op, Outcome, Run};
use crate::long::client::Client;
use crate::long::remote::{changed, runs_of};
use crate::long::worker::runs;

pub(super) struct Appends;

/// Some records cross a page boundary, and some are too large to be stored inline.
fn new_record(client: &mut Client<'_>) -> Option<Run> {
    let length = client.pick(&[10, 10, 10, 100, 100, 3000, 3000, 17_000]);
    client
        .new_value()
        .map(|value| (value, length + usize::from(value)))
}

fn content(text: &str) -> Outcome {
    Outcome::Content(runs(text))
}

fn size(text: &str) -> Outcome {
    Outcome::Size(text.parse().unwrap())
}

fn head(client: &mut Client<'_>) {
    let (path, start) = (client.path("file"), client.now());
    let outcome = match client.remote().request("HEAD", &path, None, &[]) {
        Ok(response) => size(response.header("content-length").unwrap()),
        Err(outcome) => outcome,
    };
    client.record(start, Op::Size, outcome);
}

impl Program for Appends {
    fn open(&mut self, client: &mut Client<'_>) -> bool {
        let access = client.pick(&["WRONLY", "RDWR"]);
        client.run(
            Op::Other("open"),
            &format!("open writer file {access} APPEND"),
        ) && open_readers(client)
    }

    fn step(&mut self, client: &mut Client<'_>) {
        match client.rng.random_range(0..23) {
            0..7 => {
                if let Some((value, count)) = new_record(client) {
                    client.run(
                        Op::Append((value, count)),
                        &format!("write writer {value} {count}"),
                    );
                }
            }
            7 => _ = client.run(Op::Truncate, "truncate writer"),
            8..13 => _ = client.call(Op::Read(Kept), "read reader", content),
            13..16 => self.observe(client),
            16 => _ = client.call(Op::Size, "open_size reader", size),
            17 => _ = client.call(Op::Size, "size file", size),
            18..21 => _ = client.call(Op::Read(direct_kind(client)), "read direct", content),
            21 => self.finish(client),
            _ => {
                self.finish(client);
                self.open(client);
            }
        }
    }

    fn finish(&mut self, client: &mut Client<'_>) {
        client.run(Op::Sync, "fsync writer");
    }

    fn remote_step(&mut self, client: &mut Client<'_>) {
        if client.via == Via::S3 && client.rng.random() {
            head(client);
        } else if client.via == Via::S3 || client.rng.random() {
            self.observe(client);
        } else if let Some((value, count)) = new_record(client) {
            let (path, start) = (client.path("file"), client.now());
            let result = client
                .remote()
                .shell("-appendToFile -", &[&path], &vec![value; count]);
            client.record(start, Op::Append((value, count)), changed(result));
        }
    }

    fn observe(&mut self, client: &mut Client<'_>) {
        if let Via::Mount(_) = client.via {
            client.call(Op::Read(Fresh), "cat file", content);
            return;
        }
        let start = client.now();
        let read = client.remote().read(client.via, &client.path("file"));
        client.record(
            start,
            Op::Read(Fresh),
            read.map_or_else(|error| error, |bytes| Outcome::Content(runs_of(&bytes))),
        );
    }
}

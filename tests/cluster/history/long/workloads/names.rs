//! Four names in two directories. A file is complete before it gets one of them, and never changes. Its bytes and its size
//! both identify it.

use rand::RngExt;

use super::Program;
use crate::check::Via;
use crate::check::model::{Key, Op, Outcome, Run, Value};
use crate::long::client::Client;
use crate::long::remote::{changed, runs_of};
use crate::long::worker::runs;

pub(super) const FILES: [Key; 3] = [Key::A, Key::B, Key::C];

pub(super) fn name(key: Key) -> &'static str {
    ["p/a", "p/b", "q/c", "p/dir"][key as usize]
}

/// Every fourth file is too large to be stored inline, and needs the datanodes.
fn size(value: Value) -> usize {
    usize::from(value) + if value % 4 == 1 { 80 * 256 } else { 0 }
}

fn by_size(text: &str) -> Outcome {
    let found = text.parse().unwrap();
    let value = (0..=Value::MAX).find(|&value| size(value) == found);
    value.map_or(Outcome::Size(found), Outcome::Value)
}

fn by_content(content: Vec<Run>) -> Outcome {
    match content[..] {
        [] => Outcome::Value(0),
        [(value, count)] if count == size(value) => Outcome::Value(value),
        _ => Outcome::Content(content),
    }
}

fn decode(text: &str) -> Outcome {
    by_content(runs(text))
}

fn two_keys(client: &mut Client<'_>) -> (Key, Key) {
    let first = client.pick(&FILES);
    (first, FILES[(first as usize + client.pick(&[1, 2])) % 3])
}

pub(super) struct Names {
    links: bool,
    /// The file that this client keeps open.
    kept: Option<Value>,
}

impl Names {
    pub(super) fn new(links: bool) -> Self {
        Self { links, kept: None }
    }

    /// Writes a file under a private name in `dir`, and gives it a shared one.
    pub(super) fn publish(&self, client: &mut Client<'_>, dir: &str, key: Key) {
        let Some(value) = client.new_value() else {
            return;
        };
        if !client.run(
            Op::Other("store"),
            &format!("store {dir}/{value} {value} {}", size(value)),
        ) {
            return;
        }
        let (op, call) = match (client.rng.random(), self.links) {
            (true, _) => (Op::Put(key, value), "rename"),
            (false, true) => (Op::PutIfAbsent(key, value), "link"),
            (false, false) => (Op::PutIfAbsent(key, value), "rename_new"),
        };
        client.run(op, &format!("{call} {dir}/{value} {}", name(key)));
    }

    /// Reads the open file again, and opens the next.
    fn keep_open(&mut self, client: &mut Client<'_>, key: Key) {
        if let Some(value) = self.kept.take() {
            client.call(Op::Reread(value), "read kept", decode);
        }
        let request = format!("open kept {} RDONLY", name(key));
        let start = client.now();
        if client.call(Op::Listed(key), &request, |_| Outcome::Exists) == Outcome::Exists {
            self.kept = identify(client, key, start, "read kept");
        }
    }
}

/// Reads a file that had the name `key` at some time since `start`.
fn identify(
    client: &mut Client<'_>,
    key: Key,
    start: std::time::Duration,
    request: &str,
) -> Option<Value> {
    let outcome = client.call(Op::Other("read"), request, decode);
    client.record(start, Op::Get(key), outcome.clone());
    match outcome {
        Outcome::Value(value) => Some(value),
        _ => None,
    }
}

/// link(2) resolves its source and makes its target in two steps. A private name in between shows the result of each.
fn link(client: &mut Client<'_>, from: Key, to: Key) {
    let private = format!("q/link-{}-{}", client.id, client.events.len());
    let start = client.now();
    match client
        .worker()
        .call(&format!("link {} {private}", name(from)))
    {
        // ext4 also returns this when the source is replaced between the two steps.
        Err(errno) if errno == "ENOENT" => {}
        Err(errno) => client.record(start, Op::Other("link"), Outcome::Failed(errno)),
        Ok(_) => {
            if client.run(Op::Sync, "fsync p q")
                && let Some(value) = identify(client, from, start, &format!("cat {private}"))
            {
                client.run(
                    Op::PutIfAbsent(to, value),
                    &format!("link {private} {}", name(to)),
                );
            }
        }
    }
}

/// A listing is not atomic: each name is an observation of its own.
pub(super) fn list(client: &mut Client<'_>) {
    let start = client.now();
    let reply = client.worker().call("list p");
    for key in [Key::A, Key::B, Key::Dir] {
        let outcome = match &reply {
            Ok(names) if names.split(' ').any(|found| found == name(key)) => Outcome::Exists,
            Ok(_) => Outcome::Missing,
            Err(errno) => Outcome::Failed(errno.clone()),
        };
        client.record(start, Op::Listed(key), outcome);
    }
}

pub(super) fn stat(client: &mut Client<'_>, key: Key) {
    client.call(Op::Get(key), &format!("size {}", name(key)), by_size);
}

pub(super) fn get(client: &mut Client<'_>, key: Key) {
    if let Via::Mount(_) = client.via {
        client.call(Op::Get(key), &format!("cat {}", name(key)), decode);
        return;
    }
    let start = client.now();
    let read = client.remote().read(client.via, &client.path(name(key)));
    client.record(
        start,
        Op::Get(key),
        read.map_or_else(|error| error, |bytes| by_content(runs_of(&bytes))),
    );
}

/// Reads an object, and replaces it if it still has that ETag.
fn compare_and_swap(client: &mut Client<'_>, key: Key, value: Value) {
    let (remote, path, start) = (client.remote(), client.path(name(key)), client.now());
    let response = match remote.request("GET", &path, None, &[]) {
        Ok(response) => response,
        Err(outcome) => return client.record(start, Op::Get(key), outcome),
    };
    let found = by_content(runs_of(&response.body));
    client.record(start, Op::Get(key), found.clone());
    // Empty files have one value and different ETags.
    if let Outcome::Value(old @ 1..) = found {
        let (condition, start) = (("if-match", response.header("etag").unwrap()), client.now());
        let put = remote.request("PUT", &path, Some(condition), &vec![value; size(value)]);
        client.record(start, Op::PutIfMatch(key, old, value), changed(put));
    }
}

impl Program for Names {
    fn open(&mut self, client: &mut Client<'_>) -> bool {
        self.kept = None;
        client.run(Op::Other("open"), "open p p RDONLY")
            && client.run(Op::Other("open"), "open q q RDONLY")
    }

    fn step(&mut self, client: &mut Client<'_>) {
        let (key, other) = two_keys(client);
        let (path, to, dir) = (name(key), name(other), name(Key::Dir));
        let (op, request) = match client.rng.random_range(0..22) {
            0..4 => return stat(client, key),
            4..6 => return get(client, key),
            6 => return stat(client, Key::Dir),
            7 => return list(client),
            8..11 => return self.publish(client, "q", key),
            11 | 12 if self.links => return link(client, key, other),
            13 | 14 if self.links => return self.keep_open(client, key),
            11..14 => (Op::Rename(key, other), format!("rename {path} {to}")),
            14 => (
                Op::RenameIfAbsent(key, other),
                format!("rename_new {path} {to}"),
            ),
            15..17 => {
                client.run(
                    Op::PutIfAbsent(key, 0),
                    &format!("open new {path} WRONLY CREAT EXCL"),
                );
                (Op::Other("close"), "close new".to_owned())
            }
            17..19 => (Op::Unlink(key), format!("unlink {path}")),
            19 => (Op::PutIfAbsent(Key::Dir, 0), format!("mkdir {dir}")),
            20 => (Op::Unlink(Key::Dir), format!("rmdir {dir}")),
            _ => return self.finish(client),
        };
        client.run(op, &request);
    }

    fn finish(&mut self, client: &mut Client<'_>) {
        client.run(Op::Sync, "fsync p q");
    }

    fn remote_step(&mut self, client: &mut Client<'_>) {
        let (key, other) = two_keys(client);
        let Some(value) = client.new_value() else {
            return get(client, key);
        };
        let (path, to) = (client.path(name(key)), client.path(name(other)));
        let (remote, body, start) = (client.remote(), vec![value; size(value)], client.now());
        let put = |condition| changed(remote.request("PUT", &path, condition, &body));
        let shell = |command, paths: &[&str]| changed(remote.shell(command, paths, &body));
        let (op, outcome) = match (client.via, client.rng.random_range(0..6)) {
            (Via::S3, 0) => (Op::Put(key, value), put(None)),
            (Via::S3, 1) => (
                Op::PutIfAbsent(key, value),
                put(Some(("if-none-match", "*"))),
            ),
            (Via::S3, 2) => (
                Op::Delete(key),
                changed(remote.request("DELETE", &path, None, &[])),
            ),
            (Via::S3, 3 | 4) => return compare_and_swap(client, key, value),
            (Via::Shell, 0) => (Op::Put(key, value), shell("-put -f -", &[&path])),
            (Via::Shell, 1) => (Op::PutIfAbsent(key, value), shell("-put -", &[&path])),
            (Via::Shell, 2) => (Op::Unlink(key), shell("-rm", &[&path])),
            (Via::Shell, 3 | 4) if !self.links => {
                (Op::RenameIfAbsent(key, other), shell("-mv", &[&path, &to]))
            }
            _ => return get(client, key),
        };
        client.record(start, op, outcome);
    }

    fn observe(&mut self, client: &mut Client<'_>) {
        for key in FILES {
            get(client, key);
        }
        if let Via::Mount(_) = client.via {
            list(client);
        }
    }
}

//! One key in a bucket with versioning. Each write must leave exactly one entry, in the order of the writes.
//!
//! `ozone fs` does not serve object stores, so its client is a second one of S3.

use std::collections::BTreeMap;

use ozone_tests::s3::Response;
use ozone_tests::wait::wait_for;
use rand::RngExt;

use super::Program;
use crate::check::Via;
use crate::check::model::{Op, Outcome, Run, Value, Versioned};
use crate::long::TIMEOUT;
use crate::long::client::Client;
use crate::long::remote::{Remote, changed, runs_of};
use crate::long::worker::runs;

const KEY: &str = "key";
/// A version has this many bytes for each unit of its value. Only the first ones are inline.
const STEP: usize = 700;
/// Only so many workers write. Until the next listing, the search has to keep all orders of concurrent writes.
const WRITERS: usize = 3;

/// Creates the bucket of this workload unless it exists, and returns its interface.
pub(crate) fn create_bucket(remote: Remote) -> Remote {
    let remote = Remote {
        bucket: "versions",
        ..remote
    };
    let enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    wait_for(TIMEOUT, || {
        let created = changed(remote.request("PUT", "", None, &[]));
        let enabled = remote.request("PUT", "?versioning=", None, enabled);
        enabled
            .map(drop)
            .map_err(|error| format!("{created:?}, {error:?}"))
    });
    remote
}

#[derive(Default)]
pub(super) struct Versions {
    /// The version ids that this client has seen.
    ids: BTreeMap<Run, String>,
}

fn version(value: Value) -> Run {
    (value, usize::from(value) * STEP)
}

/// Sends and records a request for the key, or for its version `id`.
fn send(
    client: &mut Client<'_>,
    op: Versioned,
    method: &'static str,
    id: Option<&str>,
    body: &[u8],
) -> Option<Response> {
    let path = client.path(&id.map_or(KEY.to_owned(), |id| format!("{KEY}?versionId={id}")));
    let start = client.now();
    let response = client.remote().request(method, &path, None, body);
    let outcome = match &response {
        Ok(response) if method == "GET" => Outcome::Content(runs_of(&response.body)),
        Ok(_) => Outcome::Done,
        Err(outcome) => outcome.clone(),
    };
    client.record(start, Op::Versioned(op), outcome);
    response.ok()
}

impl Versions {
    fn list(&mut self, client: &mut Client<'_>) {
        let (path, start) = (
            format!("?versions=&prefix={}", client.path(KEY)),
            client.now(),
        );
        let outcome = match client.remote().request("GET", &path, None, &[]) {
            Ok(page) => Outcome::Content(
                page.text
                    .split("<VersionId>")
                    .skip(1)
                    .map(|it| self.learn(it))
                    .collect(),
            ),
            Err(outcome) => outcome,
        };
        client.record(start, Op::Versioned(Versioned::List), outcome);
    }

    /// Parses an entry of a listing from its id on.
    fn learn(&mut self, xml: &str) -> Run {
        let text = |xml: &str| xml.split('<').next().unwrap().to_owned();
        let Some((_, size)) = xml.split_once("<Size>") else {
            return (0, 0);
        };
        let size: usize = text(size).parse().unwrap();
        let entry = ((size / STEP) as Value, size);
        assert_eq!(
            *self.ids.entry(entry).or_insert(text(xml)),
            text(xml),
            "the id of {entry:?}"
        );
        entry
    }

    fn add(&mut self, client: &mut Client<'_>, method: &'static str, entry: Run) {
        if let Some(response) = send(
            client,
            Versioned::Add(entry),
            method,
            None,
            &vec![entry.0; entry.1],
        ) {
            self.ids.insert(
                entry,
                response.header("x-amz-version-id").unwrap().to_owned(),
            );
        }
    }
}

impl Program for Versions {
    fn open(&mut self, client: &mut Client<'_>) -> bool {
        client.run(Op::Other("open"), "open dir . RDONLY")
    }

    fn step(&mut self, client: &mut Client<'_>) {
        match client.rng.random_range(0..10) {
            0 if client.id < WRITERS => {
                client.run(Op::Versioned(Versioned::Unlink), &format!("unlink {KEY}"));
            }
            1 | 2 if client.id < WRITERS => {
                if let Some((value, size)) = client.new_value().map(version)
                    && client.run(Op::Other("store"), &format!("store {value} {value} {size}"))
                {
                    client.run(
                        Op::Versioned(Versioned::Add((value, size))),
                        &format!("rename {value} {KEY}"),
                    );
                }
            }
            _ => self.observe(client),
        }
    }

    fn finish(&mut self, client: &mut Client<'_>) {
        // Without it, the checker would excuse the loss of each change, and ignore the later reads of its mount.
        client.run(Op::Sync, "fsync dir");
    }

    fn remote_step(&mut self, client: &mut Client<'_>) {
        let recent = self.ids.iter().nth_back(client.rng.random_range(0..3));
        let recent = recent.map(|(entry, id)| (*entry, id.clone()));
        match (client.rng.random_range(0..7), client.new_value(), recent) {
            (0 | 1, Some(value), _) => self.add(client, "PUT", version(value)),
            (2, Some(value), _) => self.add(client, "DELETE", (value, 0)),
            (3 | 4, _, Some(((value, _), id))) => drop(send(
                client,
                Versioned::Remove(value),
                "DELETE",
                Some(&id),
                &[],
            )),
            (5, _, Some(((value, 1..), id))) => drop(send(
                client,
                Versioned::GetVersion(value),
                "GET",
                Some(&id),
                &[],
            )),
            _ => drop(send(client, Versioned::Get, "GET", None, &[])),
        }
        self.list(client);
    }

    fn observe(&mut self, client: &mut Client<'_>) {
        if let Via::Mount(_) = client.via {
            client.call(
                Op::Versioned(Versioned::Get),
                &format!("cat {KEY}"),
                |text| Outcome::Content(runs(text)),
            );
            return;
        }
        self.list(client);
        for (&(value, _), id) in self.ids.iter().filter(|(entry, _)| entry.1 > 0) {
            send(client, Versioned::GetVersion(value), "GET", Some(id), &[]);
        }
    }
}

//! Follows the audit logs, and finds the lines of each attempt.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::time::Duration;

use ozone_tests::wait::wait_for;
use serde_json::Value;

/// The start of a name that the test looks up after an attempt on a mount.
pub(super) const MARK: &str = "mark-";

/// An S3 request that must be in the gateway's log, or a mark that must follow a refusal of the user `access_id`.
pub(super) struct Expected {
    pub(super) what: String,
    pub(super) request_id: String,
    pub(super) access_id: String,
    /// Whether the OM's log must have its refusal too.
    pub(super) names_rule: bool,
}

pub(super) struct Logs {
    /// Each with its incomplete last line.
    files: Vec<(BufReader<File>, String)>,
    /// The access ids in the gateway's lines, by request id.
    requests: HashMap<String, String>,
    /// The request ids of the OM's refusals.
    refusals: HashSet<String>,
    /// The user of the last refusal since the last mark.
    last_refused: String,
    /// The number of refusals that the OM has logged for other interfaces than S3.
    pub(super) other_refusals: usize,
}

impl Logs {
    pub(super) fn open(dir: &Path) -> Self {
        let files = fs::read_dir(dir).unwrap().flatten();
        let open = |file: fs::DirEntry| BufReader::new(File::open(file.path()).unwrap());
        Self {
            files: files.map(|file| (open(file), String::new())).collect(),
            requests: HashMap::new(),
            refusals: HashSet::new(),
            last_refused: String::new(),
            other_refusals: 0,
        }
    }

    fn read_new_lines(&mut self) {
        for (file, text) in &mut self.files {
            while file.read_line(text).unwrap() > 0 && text.ends_with('\n') {
                let line: Value = serde_json::from_str(&std::mem::take(text)).unwrap();
                let field = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let id = field(&line["params"]["requestId"]);
                if line["logger"] == "S3GAudit" {
                    self.requests.insert(id, field(&line["user"]));
                } else if field(&line["error"]).starts_with("PERMISSION_DENIED") {
                    self.refusals.insert(id);
                    self.last_refused = field(&line["user"]);
                } else if let Some((_, number)) =
                    field(&line["params"]["targets"][0]).split_once(MARK)
                {
                    let user = std::mem::take(&mut self.last_refused);
                    self.requests
                        .entry(format!("{MARK}{number}"))
                        .or_insert(user);
                }
            }
        }
    }

    fn has(&self, expected: &Expected) -> bool {
        let id = &expected.request_id;
        self.requests.get(id) == Some(&expected.access_id)
            && (!expected.names_rule || self.refusals.contains(id))
    }

    /// Waits for the lines of all these requests, and then forgets all lines.
    pub(super) fn await_all(&mut self, expected: &[Expected]) {
        wait_for(Duration::from_secs(60), || {
            self.read_new_lines();
            let missing = expected.iter().filter(|it| !self.has(it));
            let missing: Vec<_> = missing.map(|it| &it.what).collect();
            match missing.is_empty() {
                true => Ok(()),
                false => Err(format!("not in the audit log: {missing:#?}")),
            }
        });
        let others = self.refusals.drain();
        self.other_refusals += others.filter(|id| !self.requests.contains_key(id)).count();
        self.requests.clear();
    }
}

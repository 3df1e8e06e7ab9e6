//! Runs `ozone doctor`, and waits for its findings.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::binary;
use crate::wait::wait_for;
use crate::{Cluster, Daemons};

const TIMEOUT: Duration = Duration::from_secs(120);

/// One finding, with its fields as text.
#[derive(Debug, Clone)]
pub struct Finding {
    /// The name of its rule.
    pub rule: String,
    /// `notice`, `warning` or `critical`.
    pub severity: String,
    /// The problem, and then its cause.
    pub text: String,
    /// The next command, for a shell.
    pub command: String,
}

impl Finding {
    /// Whether it is a notice of slowness, which is true for as long as the machine of the test is starved.
    pub fn is_slowness_notice(&self) -> bool {
        self.severity == "notice" && ["disk_slow", "link_slow"].contains(&&*self.rule)
    }

    fn parse(finding: &Value) -> Self {
        let field = |name: &str| match finding[name].as_str() {
            Some(text) if !text.is_empty() => text.to_owned(),
            _ => panic!("no {name}: {finding}"),
        };
        field("effect");
        Self {
            rule: field("rule"),
            severity: field("severity"),
            text: format!("{} {}", field("problem"), field("cause")),
            command: field("command"),
        }
    }
}

/// The command on an administrator's host.
pub struct Doctor {
    site_file: PathBuf,
}

impl Cluster {
    /// The doctor of this cluster.
    pub fn doctor(&self) -> Doctor {
        Doctor {
            site_file: self.site_file(),
        }
    }
}

impl Daemons {
    /// The doctor of this cluster.
    pub fn doctor(&self) -> Doctor {
        Doctor {
            site_file: self.site_file(),
        }
    }
}

impl Doctor {
    /// Ends the suspension of deletion, as soon as fsck can complete.
    pub fn accept_losses(&self) {
        self.finds("deletion_suspended", &[]);
        let mut fsck = Command::new(binary());
        fsck.arg("--conf").arg(&self.site_file);
        fsck.args(["admin", "fsck", "--settle", "1s", "--accept-losses"]);
        wait_for(TIMEOUT, || {
            let output = fsck.output().expect("the binary starts");
            output
                .status
                .success()
                .then_some(())
                .ok_or(format!("{output:?}"))
        });
        self.clears("deletion_suspended");
    }

    /// Runs `ozone doctor` with further arguments.
    pub fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(binary());
        command.arg("--conf").arg(&self.site_file).arg("doctor");
        command.args(args).output().expect("the binary starts")
    }

    /// Returns the current findings, and asserts that the exit code is that of the first.
    pub fn findings(&self) -> Vec<Finding> {
        let output = self.run(&["--json"]);
        let diagnosis: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|e| panic!("{e}: {output:?}"));
        let findings = diagnosis["findings"].as_array().expect("findings");
        let findings: Vec<_> = findings.iter().map(Finding::parse).collect();
        let state = findings.first().map_or("healthy", |worst| &worst.severity);
        let code = match state {
            "critical" => 2,
            "warning" => 1,
            _ => 0,
        };
        assert_eq!(
            (diagnosis["state"].as_str(), output.status.code()),
            (Some(state), Some(code)),
            "{output:?}"
        );
        findings
    }

    /// Waits for a finding of `rule` whose problem and cause contain all `phrases`. Prints how long that took.
    pub fn finds(&self, rule: &str, phrases: &[&str]) -> Finding {
        self.finds_during(rule, phrases, || {})
    }

    /// Like [`finds`](Self::finds), and calls `fault` before each attempt.
    pub fn finds_during(&self, rule: &str, phrases: &[&str], mut fault: impl FnMut()) -> Finding {
        let start = Instant::now();
        let matches = |it: &&Finding| {
            it.rule == rule && phrases.iter().all(|phrase| it.text.contains(phrase))
        };
        let (found, all) = wait_for(TIMEOUT, || {
            fault();
            let all = self.findings();
            let found = all.iter().find(matches).cloned();
            Ok((
                found.ok_or_else(|| format!("no {rule} with {phrases:?} in {all:#?}"))?,
                all,
            ))
        });
        let rules: Vec<_> = all.iter().map(|it| &it.rule).collect();
        println!(
            "{rule} after {:.1?}, in {rules:?}: {} $ {}",
            start.elapsed(),
            found.text,
            found.command
        );
        found
    }

    /// Waits until both services have a leader, and `rule` has no finding.
    pub fn clears(&self, rule: &str) {
        wait_for(TIMEOUT, || {
            let found = self
                .findings()
                .into_iter()
                .find(|it| it.rule == rule || it.rule == "no_leader");
            found.map_or(Ok(()), |found| Err(format!("{found:#?}")))
        });
    }

    /// Runs the command of a finding in a shell, asserts success, and returns its stdout.
    pub fn follow(&self, finding: &Finding) -> String {
        let script = format!(
            "ozone() {{ \"$0\" --conf \"$SITE\" \"$@\"; }}\n{}",
            finding.command
        );
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &script])
            .arg(binary())
            .env("SITE", &self.site_file);
        let output = shell.output().expect("bash");
        assert!(output.status.success(), "{}: {output:?}", finding.command);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs the command of a finding, and waits until the finding is gone.
    pub fn cures(&self, finding: &Finding) {
        self.follow(finding);
        self.clears(&finding.rule);
    }
}

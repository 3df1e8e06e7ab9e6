//! Assertions on error messages and log lines.

use std::process::Output;

/// Exit code of a failed command.
pub const FAILED: Option<i32> = Some(255);

/// The result of a failed start or command.
#[derive(Debug)]
pub struct Refused {
    /// The exit code, or `None` if a signal killed the process.
    pub code: Option<i32>,
    /// The process's stderr.
    pub text: String,
}

impl From<&Output> for Refused {
    fn from(output: &Output) -> Self {
        Self {
            code: output.status.code(),
            text: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Removes the notices of waits from stderr. On a starved machine, any command may print one.
pub fn without_notices(mut output: Output) -> Output {
    let lines = output.stderr.split_inclusive(|byte| *byte == b'\n');
    let others = lines.filter(|line| !line.starts_with(b"ozone: waiting for "));
    output.stderr = others.flatten().copied().collect();
    output
}

/// Asserts that a single log line contains all `words`.
#[track_caller]
pub fn assert_logged(log: &str, words: &[&str]) {
    let has_words = |line: &str| words.iter().all(|word| line.contains(word));
    assert!(
        log.lines().any(has_words),
        "no line with {words:?} in {log}"
    );
}

/// Asserts that the command failed and that its stderr contains all `words`.
#[track_caller]
pub fn assert_refused(refused: &Refused, words: &[&str]) {
    assert_eq!(refused.code, FAILED, "{}", refused.text);
    for word in words {
        let contains = refused.text.contains(word);
        assert!(contains, "no {word:?} in: {}", refused.text);
    }
}

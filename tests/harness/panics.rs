//! Fails a test whose servers have panicked.
//!
//! A failed assertion in a server usually ends only one task, and a retry by the client would hide it.

use std::fs;
use std::path::Path;

/// Lines of a panic's message and backtrace to report.
const LINES: usize = 30;

/// Panics if `output`, the standard error of a server, shows a panic in this workspace's code. Only prints the report
/// if the test is failing already.
pub fn assert_no_panic(output: &str) {
    let Some(report) = first_panic(output) else {
        return;
    };
    eprintln!("{report}");
    assert!(std::thread::panicking(), "a server has panicked");
}

/// The same for all logs in a directory.
pub fn assert_no_panic_in(logs: &Path) {
    for log in fs::read_dir(logs).into_iter().flatten().flatten() {
        let output = fs::read(log.path()).unwrap_or_default();
        assert_no_panic(&String::from_utf8_lossy(&output));
    }
}

fn first_panic(output: &str) -> Option<String> {
    // Libraries have absolute paths.
    let is_ours = |line: &str| line.contains(" panicked at ") && !line.contains(" panicked at /");
    let report: Vec<_> = output
        .lines()
        .skip_while(|line| !is_ours(line))
        .take(LINES)
        .collect();
    (!report.is_empty()).then(|| report.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_found_among_log_lines() {
        let panic = "thread 'worker' (7) panicked at om/src/extents.rs:1:2:\nextents overlap";
        assert_eq!(
            first_panic(&format!("INFO started\n{panic}\n")).unwrap(),
            panic
        );
        assert_eq!(first_panic("INFO started\n"), None);
    }
}

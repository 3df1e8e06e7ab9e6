//! Memory usage of a process.

use std::fs;

/// Returns the resident set size, in KiB.
pub fn resident_kib(pid: u32) -> u64 {
    field(pid, "VmRSS:")
}

/// Returns the anonymous part of the resident set, in KiB.
pub fn anonymous_kib(pid: u32) -> u64 {
    field(pid, "RssAnon:")
}

/// Returns the peak resident set size since startup or [`reset_peak`], in KiB.
pub fn peak_kib(pid: u32) -> u64 {
    field(pid, "VmHWM:")
}

/// Resets the peak to the current resident set size.
pub fn reset_peak(pid: u32) {
    fs::write(format!("/proc/{pid}/clear_refs"), "5").expect("reset the peak RSS");
}

fn field(pid: u32, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a running process");
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|line| line.split_whitespace().next());
    number
        .unwrap_or_else(|| panic!("no {name} in {status}"))
        .parse()
        .expect("a number")
}

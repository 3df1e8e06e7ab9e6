//! Formats times and permissions.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats a mode as `rwxr-xr-t`.
pub(super) fn permission(mode: u32) -> String {
    let mut text = String::with_capacity(9);
    for shift in [6, 3, 0] {
        let bits = mode >> shift;
        text.push(if bits & 4 != 0 { 'r' } else { '-' });
        text.push(if bits & 2 != 0 { 'w' } else { '-' });
        text.push(if bits & 1 != 0 { 'x' } else { '-' });
    }
    if mode & 0o1000 != 0 {
        text.pop();
        text.push(if mode & 1 != 0 { 't' } else { 'T' });
    }
    text
}

/// Formats milliseconds since the epoch as `2024-01-31 12:05`, in local time.
pub(super) fn local_minute(ms: u64) -> String {
    TimeZone::system()
        .to_datetime(at(ms))
        .strftime("%F %R")
        .to_string()
}

/// Formats milliseconds since the epoch as `2024-01-31 12:05:59`, in UTC.
pub(super) fn utc_second(ms: u64) -> String {
    at(ms).strftime("%F %T").to_string()
}

fn at(ms: u64) -> Timestamp {
    let seconds = i64::try_from(ms / 1000).unwrap_or(0);
    Timestamp::from_second(seconds).unwrap_or(Timestamp::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_nine_letters() {
        assert_eq!(permission(0o755), "rwxr-xr-x");
        assert_eq!(permission(0o640), "rw-r-----");
        assert_eq!(permission(0o1777), "rwxrwxrwt");
        assert_eq!(permission(0o1776), "rwxrwxrwT");
    }

    #[test]
    fn times_are_formatted_in_local_time_and_utc() {
        assert_eq!(utc_second(1_700_000_000_123), "2023-11-14 22:13:20");
        assert_eq!(utc_second(0), "1970-01-01 00:00:00");
        assert_eq!(local_minute(1_700_000_000_000).len(), 16);
    }
}

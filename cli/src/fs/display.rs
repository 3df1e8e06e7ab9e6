//! Formats times and permissions.

use time::{OffsetDateTime, UtcOffset};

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
    let at = at(ms);
    let at = at.to_offset(local_offset(at.unix_timestamp()));
    format!("{} {:02}:{:02}", at.date(), at.hour(), at.minute())
}

/// Formats milliseconds since the epoch as `2024-01-31 12:05:59`, in UTC.
pub(super) fn utc_second(ms: u64) -> String {
    let at = at(ms);
    let (hour, minute, second) = at.to_hms();
    format!("{} {hour:02}:{minute:02}:{second:02}", at.date())
}

fn at(ms: u64) -> OffsetDateTime {
    let seconds = i64::try_from(ms / 1000).unwrap_or(0);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// Returns the local UTC offset at the given Unix time, or zero if it is unknown.
#[allow(unsafe_code)]
pub(super) fn local_offset(seconds: i64) -> UtcOffset {
    let mut parts = std::mem::MaybeUninit::<libc::tm>::zeroed();
    // SAFETY: both pointers are valid for the call, an all-zero `tm` is valid, and this process never modifies the
    // environment that the call reads.
    let parts = unsafe {
        libc::localtime_r(&raw const seconds, parts.as_mut_ptr());
        parts.assume_init()
    };
    let offset = i32::try_from(parts.tm_gmtoff).unwrap_or(0);
    UtcOffset::from_whole_seconds(offset).unwrap_or(UtcOffset::UTC)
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

//! The argument of `--since`.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use ozone_common::units::parse_duration_with_unit;

/// Parses a duration before now, a local date or time, or a time with a zone.
pub(crate) fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let ago = || {
        Timestamp::now()
            .checked_sub(parse_duration_with_unit(text).ok()?)
            .ok()
    };
    let local = || {
        TimeZone::system()
            .to_timestamp(text.parse::<DateTime>().ok()?)
            .ok()
    };
    let time = text.parse().ok().or_else(ago).or_else(local);
    time.ok_or("expected a duration such as 2h, or a time such as 2035-01-31 or 2035-01-31T08:00Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_duration_a_date_or_a_moment() {
        let moment = parse_time("2035-01-31T08:00+01:00").unwrap();
        assert_eq!(moment.to_string(), "2035-01-31T07:00:00Z");
        assert_eq!(parse_time("2035-01-31"), parse_time("2035-01-31 00:00"));
        assert!(parse_time("2d").unwrap() < parse_time("1d").unwrap());
        assert!(parse_time("5").is_err() && parse_time("yesterday").is_err());
    }
}

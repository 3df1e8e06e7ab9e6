//! The layout of the trash. In a bucket, `.Trash/<user>/Current` holds the files that a user deleted since the last
//! checkpoint. Checkpoints are sibling directories named by their timestamp.

use std::time::Duration;

use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time};

use crate::config::{Config, ConfigError};

/// The directory in a bucket that holds the trash of all users.
pub const TRASH: &str = ".Trash";
/// The directory for files deleted since the last checkpoint.
pub const CURRENT: &str = "Current";

const MINUTE: u64 = 60;

/// Returns the retention time of checkpoints, or `None` if the trash is disabled.
pub fn retention(config: &Config) -> Result<Option<Duration>, ConfigError> {
    let keep = minutes(config, ["ozone.fs.trash.interval", "fs.trash.interval"])?;
    Ok(Some(keep).filter(|keep| !keep.is_zero()))
}

/// Returns the interval at which checkpoints are created and expired. At most the retention time `keep`.
pub fn checkpoint_interval(config: &Config, keep: Duration) -> Result<Duration, ConfigError> {
    let keys = [
        "ozone.fs.trash.checkpoint.interval",
        "fs.trash.checkpoint.interval",
    ];
    let interval = minutes(config, keys)?;
    Ok(match interval.is_zero() || interval > keep {
        true => keep,
        false => interval,
    })
}

/// Reads a number of minutes from `first` if it is set, otherwise from `second`.
fn minutes(config: &Config, [first, second]: [&str; 2]) -> Result<Duration, ConfigError> {
    let key = match config.is_set(first) {
        true => first,
        false => second,
    };
    let minutes = config.get_int(key)?;
    Ok(Duration::from_secs(minutes.saturating_mul(MINUTE)))
}

/// Returns the checkpoint name for a time: `yyMMddHHmmss`.
pub fn checkpoint_name(at: OffsetDateTime) -> String {
    format!(
        "{:02}{:02}{:02}{:02}{:02}{:02}",
        at.year() % 100,
        u8::from(at.month()),
        at.day(),
        at.hour(),
        at.minute(),
        at.second()
    )
}

/// Parses the creation time from a checkpoint name. Returns `None` for other names.
pub fn checkpoint_time(name: &str) -> Option<OffsetDateTime> {
    let digits = name.split('-').next().unwrap_or(name);
    if digits.len() != 12 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let pair = |at: usize| digits[2 * at..2 * at + 2].parse::<u8>().ok();
    let month = Month::try_from(pair(1)?).ok()?;
    let date = Date::from_calendar_date(2000 + i32::from(pair(0)?), month, pair(2)?).ok()?;
    let time = Time::from_hms(pair(3)?, pair(4)?, pair(5)?).ok()?;
    Some(PrimitiveDateTime::new(date, time).assume_utc())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_names_round_trip() {
        let at = OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap();
        assert_eq!(checkpoint_name(at), "231114221320");
        assert_eq!(checkpoint_time(&checkpoint_name(at)), Some(at));
        assert_eq!(checkpoint_time("231114221320-1"), Some(at));
        for name in ["Current", "231314221320", "2311142213", "23111422132x"] {
            assert_eq!(checkpoint_time(name), None, "{name}");
        }
    }

    #[test]
    fn the_checkpoint_interval_is_capped_by_the_retention() {
        let pairs = |pairs: &[(&str, &str)]| {
            let config = Config::from_pairs(pairs.iter().copied()).unwrap();
            let keep = retention(&config).unwrap()?;
            let interval = checkpoint_interval(&config, keep).unwrap();
            Some((keep.as_secs() / 60, interval.as_secs() / 60))
        };
        assert_eq!(pairs(&[]), None);
        let (ours, hadoops) = ("ozone.fs.trash.interval", "fs.trash.interval");
        let interval = "fs.trash.checkpoint.interval";
        assert_eq!(pairs(&[(hadoops, "60")]), Some((60, 60)));
        assert_eq!(pairs(&[(hadoops, "60"), (ours, "0")]), None);
        assert_eq!(pairs(&[(ours, "60"), (interval, "10")]), Some((60, 10)));
        assert_eq!(pairs(&[(ours, "60"), (interval, "70")]), Some((60, 60)));
    }
}

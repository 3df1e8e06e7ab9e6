//! The settings of the trash.

use std::time::Duration;

use crate::{Config, ConfigError};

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

#[cfg(test)]
mod tests {
    use super::*;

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

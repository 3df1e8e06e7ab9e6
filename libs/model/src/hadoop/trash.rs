//! The layout of the trash. In a bucket, `.Trash/<user>/Current` holds the files that a user deleted since the last
//! checkpoint. Checkpoints are sibling directories named by their timestamp.

use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time};

/// The directory in a bucket that holds the trash of all users.
pub const TRASH: &str = ".Trash";
/// The directory for files deleted since the last checkpoint.
pub const CURRENT: &str = "Current";
/// The mode of a user's trash. A file in it is no longer protected by the directories that it came from.
pub const PRIVATE_MODE: u32 = 0o700;
/// A name that is taken in the trash gets the time in milliseconds as a suffix.
const SUFFIX_DIGITS: usize = 13;
/// The most components of one key that are tried without a suffix. Each costs an evaluation of the policies.
const MAX_SUFFIXES: usize = 16;

/// Whether a user's trash may receive files. It may have been created by other means, and a mount's kernel checks only
/// its mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Privacy {
    /// No other user can enter it.
    Private,
    /// It must get [`PRIVATE_MODE`] first.
    Open,
    /// Another user could read the files.
    Foreign,
}

impl Privacy {
    /// Judges the trash of `user` by the `owner` and the `mode` of its directory.
    pub fn of(user: &str, owner: &str, mode: u32) -> Self {
        match mode & 0o077 {
            0 if owner == user || owner == "root" => Self::Private,
            _ if owner == user => Self::Open,
            _ => Self::Foreign,
        }
    }
}

/// Returns the name that an entry gets in the trash if its own is taken.
pub fn with_suffix(name: &str, now_ms: u64) -> String {
    format!("{name}{now_ms}")
}

/// Returns `key`, and `key` without each possible suffix. The trash adds at most one, because no name is taken below it.
pub fn spellings(key: &str) -> Vec<String> {
    let ends = key.match_indices('/').map(|(at, _)| at).chain([key.len()]);
    let shortened = ends.filter_map(|end| {
        let (stem, suffix) = key[..end].split_at_checked(end.checked_sub(SUFFIX_DIGITS)?)?;
        let is_suffix = suffix.bytes().all(|byte| byte.is_ascii_digit())
            && !stem.is_empty()
            && !stem.ends_with('/');
        is_suffix.then(|| [stem, &key[end..]].concat())
    });
    std::iter::once(key.to_owned())
        .chain(shortened.take(MAX_SUFFIXES))
        .collect()
}

/// Whether `name` is that of a checkpoint that was created at `oldest` or earlier.
pub fn is_expired(name: &str, oldest: OffsetDateTime) -> bool {
    checkpoint_time(name).is_some_and(|created| created <= oldest)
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
fn checkpoint_time(name: &str) -> Option<OffsetDateTime> {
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
    fn only_old_checkpoints_expire() {
        let oldest = OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap();
        let names = ["231114221320", "231114221321", CURRENT];
        assert_eq!(
            names.map(|name| is_expired(name, oldest)),
            [true, false, false]
        );
    }

    #[test]
    fn a_trash_of_another_owner_is_foreign_unless_root_has_closed_it() {
        use Privacy::{Foreign, Open, Private};
        let judge = |owner| [0o700, 0o710].map(|mode| Privacy::of("ann", owner, mode));
        assert_eq!(judge("ann"), [Private, Open]);
        assert_eq!(judge("root"), [Private, Foreign]);
        assert_eq!(judge("bob"), [Foreign, Foreign]);
    }

    #[test]
    fn a_name_with_a_suffix_reveals_the_former_name() {
        assert_eq!(spellings(&with_suffix("a7", 1_800_000_000_000))[1], "a7");
    }

    #[test]
    fn a_suffix_may_follow_any_component_but_is_never_a_whole_name() {
        assert_eq!(
            spellings("a1800000000000/b71800000000000")[1..],
            ["a/b71800000000000", "a1800000000000/b7"]
        );
        for key in ["a/b", "1800000000000/1800000000000", "üüüüüüü/"] {
            assert_eq!(spellings(key), [key]);
        }
    }
}

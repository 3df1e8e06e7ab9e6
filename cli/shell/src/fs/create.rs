//! `-mkdir`, `-touchz`, `-touch`.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use ozone_client::ofs::{OfsError, Times};

use super::error::{BackendError, FsError, Result};
use super::item::Item;
use super::location::parent_of;
use super::options::{ANY, CommandFormat};
use super::run::Run;

const MKDIR: CommandFormat = CommandFormat::new(&["p"], (1, ANY));
const TOUCHZ: CommandFormat = CommandFormat::new(&[], (1, ANY));
const TOUCH: CommandFormat = CommandFormat {
    flags: &["a", "m", "c"],
    values: &["t"],
    arguments: (1, ANY),
};

pub(super) async fn mkdir(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = MKDIR.parse(words)?;
    let parents = args.has("p");
    for item in run.expand(&args.arguments).await? {
        if let Err(error) = create_directory(&item, parents).await {
            run.report_error(error).await?;
        }
    }
    Ok(())
}

async fn create_directory(item: &Item, parents: bool) -> Result<()> {
    if item.exists() {
        item.check_directory()?;
        return match parents {
            true => Ok(()),
            false => Err(FsError::exists(&item.text)),
        };
    }
    if !parents && let Some(parent) = parent_of(&item.path) {
        let found = item.system.lookup(parent).await;
        if found.map_err(|error| error.at(&item.text))?.is_none() {
            let parent = format!("{}{parent}", item.system.uri());
            return Err(FsError::missing(&parent));
        }
    }
    let created = item.system.mkdirs(&item.path).await;
    created.map_err(|error| error.at(&item.text))
}

pub(super) async fn touchz(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = TOUCHZ.parse(words)?;
    for item in run.expand(&args.arguments).await? {
        let done = match &item.status {
            Some(_) if item.is_directory() => item.check_not_directory(),
            Some(status) if status.length > 0 => {
                Err(FsError::path(&item.text, "Not a zero-length file"))
            }
            // A mount may have it open, so it keeps its inode.
            Some(_) => {
                let times = Times {
                    modified_ms: Some(now_ms()),
                    accessed_ms: None,
                };
                touch_one(&item, times).await
            }
            None => create(&item).await,
        };
        if let Err(error) = done {
            run.report_error(error).await?;
        }
    }
    Ok(())
}

/// Creates an empty file, and replaces none that has appeared since the lookup. The parent directory must exist.
async fn create(item: &Item) -> Result<()> {
    if !item.parent_exists().await? {
        return Err(item.missing_with_uri());
    }
    let nothing = Box::pin(tokio::io::empty());
    let created = item.system.write(&item.path, nothing, false).await;
    if matches!(created, Err(BackendError::Ofs(OfsError::Exists))) {
        return Ok(());
    }
    created.map_err(|error| error.at(&item.text))
}

/// Sets file times, creating missing files unless `-c` is given.
pub(super) async fn touch(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = TOUCH.parse(words)?;
    let at = match args.value("t") {
        Some(text) => {
            let wrong = format!("Unable to parse the specified timestamp {text}");
            parse_time(text).ok_or(FsError::Argument(wrong))?
        }
        None => now_ms(),
    };
    let both = args.has("a") == args.has("m");
    let times = Times {
        modified_ms: (both || args.has("m")).then_some(at),
        accessed_ms: (both || args.has("a")).then_some(at),
    };
    for item in run.expand(&args.arguments).await? {
        if !item.exists() && args.has("c") {
            continue;
        }
        if let Err(error) = touch_one(&item, times).await {
            run.report_error(error).await?;
        }
    }
    Ok(())
}

async fn touch_one(item: &Item, times: Times) -> Result<()> {
    if !item.exists() {
        create(item).await?;
    }
    let set = item.system.set_times(&item.path, times).await;
    set.map_err(|error: BackendError| error.at(&item.text))
}

fn now_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Parses `yyyyMMdd:HHmmss` in local time into milliseconds since the epoch.
fn parse_time(text: &str) -> Option<u64> {
    const FORMAT: &str = "%Y%m%d:%H%M%S";
    let local = DateTime::strptime(FORMAT, text).ok()?;
    // The parser also accepts short fields, spaces and leap seconds.
    if local.strftime(FORMAT).to_string() != text {
        return None;
    }
    let at = TimeZone::system().to_timestamp(local).ok()?;
    u64::try_from(at.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::display::local_minute;

    #[test]
    fn timestamps_are_parsed_in_local_time() {
        let at = parse_time("20240131:120559").unwrap_or_default();
        assert_eq!(local_minute(at), "2024-01-31 12:05");
        for text in [
            "20240131",
            "20240132:000000",
            "2024013:1120559",
            "20240131:12055",
            "20240131:120560",
            "x",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}

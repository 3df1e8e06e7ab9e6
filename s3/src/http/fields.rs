//! Fields that the requests and responses of several operations have.

use s3s::dto::{Initiator, Owner, Timestamp};
use s3s::{S3Result, s3_error};

/// The canonical id of a user is its name.
pub(crate) fn owner(name: &str) -> Owner {
    Owner {
        display_name: Some(name.to_owned()),
        id: Some(name.to_owned()),
    }
}

pub(crate) fn initiator(name: &str) -> Initiator {
    let Owner { display_name, id } = owner(name);
    Initiator { display_name, id }
}

/// Converts milliseconds since the epoch.
pub(crate) fn timestamp(ms: u64) -> Timestamp {
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(ms);
    time.into()
}

pub(crate) fn part_number(number: i32) -> S3Result<u32> {
    let number = u32::try_from(number)
        .ok()
        .filter(|n| (1..=10_000).contains(n));
    number.ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "Part number must be an integer between 1 and 10000, inclusive"
        )
    })
}

/// Rejects any version id except `null`: versioning is not implemented.
pub(crate) fn reject_versions(version: Option<&String>) -> S3Result<()> {
    match version.map(String::as_str) {
        None | Some("" | "null") => Ok(()),
        Some(_) => Err(s3_error!(NotImplemented, "versions are not implemented")),
    }
}

//! Fields that the requests and responses of several operations have.

use ozone_client::wire::version::VersionId;
use s3s::dto::{Initiator, Owner, Timestamp};
use s3s::{S3ErrorCode, S3Result, s3_error};

use crate::error::error_with_message;

/// The end of the year 9999. A timestamp cannot hold a later time.
const LAST_MS: u64 = 253_402_300_799_999;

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
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(ms.min(LAST_MS));
    time.into()
}

/// Reverses [`timestamp`]. A time before the epoch gives 0.
pub(crate) fn millis_of(time: &Timestamp) -> u64 {
    let nanos = time::OffsetDateTime::from(time.clone()).unix_timestamp_nanos();
    u64::try_from(nanos / 1_000_000).unwrap_or(0)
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

/// Parses a version id. An empty one counts as none.
pub(crate) fn version_id(text: Option<&str>) -> S3Result<Option<VersionId>> {
    let parsed = text
        .filter(|text| !text.is_empty())
        .map(str::parse::<VersionId>)
        .transpose();
    parsed.map_err(|error| error_with_message(S3ErrorCode::InvalidArgument, error.to_string()))
}

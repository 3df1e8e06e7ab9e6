//! The headers of object lock.

use http::{HeaderMap, HeaderName};
use ozone_client::proto::InodeLock;
use ozone_client::wire::om::KeyInfo;
use ozone_client::wire::settings::{LockChange, Retention, RetentionMode};
use s3s::dto::{Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};

use crate::http::fields::{millis_of, timestamp};
use crate::object::response_headers::add;

const MODE: &str = "x-amz-object-lock-mode";
const DATE: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

pub(crate) fn parse_mode(name: &str) -> Option<RetentionMode> {
    [RetentionMode::Governance, RetentionMode::Compliance]
        .into_iter()
        .find(|mode| mode.name() == name)
}

pub(crate) fn parse_hold(name: &str) -> Option<bool> {
    [true, false]
        .into_iter()
        .find(|is_on| hold_name(*is_on) == name)
}

pub(crate) fn hold_name(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

pub(crate) fn retention(mode: &str, date: &Timestamp) -> Option<Retention> {
    Some(Retention {
        mode: parse_mode(mode)?.into(),
        until_ms: millis_of(date),
    })
}

/// Returns the lock that a request asks for its new object.
pub(crate) fn requested(headers: &HeaderMap) -> S3Result<Option<LockChange>> {
    let text = |name| headers.get(name).map(|it| it.to_str().unwrap_or_default());
    let mut change = LockChange::default();
    if text(MODE).or(text(DATE)).is_some() {
        let date = text(DATE).and_then(|it| Timestamp::parse(TimestampFormat::DateTime, it).ok());
        let parsed = text(MODE)
            .zip(date)
            .and_then(|(mode, date)| retention(mode, &date));
        let invalid = || {
            s3_error!(
                InvalidArgument,
                "send both {MODE}, as GOVERNANCE or COMPLIANCE, and {DATE}"
            )
        };
        change.retention = Some(parsed.ok_or_else(invalid)?);
    }
    if let Some(status) = text(LEGAL_HOLD) {
        let invalid = || s3_error!(InvalidArgument, "{LEGAL_HOLD} must be ON or OFF");
        change.legal_hold = Some(parse_hold(status).ok_or_else(invalid)?);
    }
    Ok((change != LockChange::default()).then_some(change))
}

pub(crate) fn of_key(info: &KeyInfo) -> InodeLock {
    let row = info.inode.as_ref().and_then(|inode| inode.row.as_ref());
    row.map(|row| row.object_lock()).unwrap_or_default()
}

/// Describes the lock of an object in a response.
pub(crate) fn add_headers(headers: &mut HeaderMap, info: &KeyInfo) -> S3Result<()> {
    let mut set = |name, value: &str| add(headers, HeaderName::from_static(name), value.to_owned());
    let lock = of_key(info);
    if let Some(retention) = lock.retention() {
        let mut date = Vec::new();
        timestamp(retention.until_ms)
            .format(TimestampFormat::DateTime, &mut date)
            .map_err(|error| s3_error!(error, InternalError, "invalid date of a retention"))?;
        set(MODE, retention.mode().name())?;
        set(DATE, &String::from_utf8_lossy(&date))?;
    }
    lock.legal_hold
        .map_or(Ok(()), |is_on| set(LEGAL_HOLD, hold_name(is_on)))
}

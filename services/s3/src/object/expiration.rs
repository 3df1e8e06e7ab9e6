//! The headers `x-amz-expiration` and `x-amz-abort-rule-id`.

use ozone_client::wire::settings::Expiry;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::http::fields::timestamp;
use crate::object::attributes::http_date;

const ESCAPED: &AsciiSet = &CONTROLS.add(b'"').add(b'%').add(b'\\');

pub(crate) fn header(expiry: Option<&Expiry>) -> Option<String> {
    let date = http_date(&timestamp(expiry?.time_ms)).ok()?;
    let rule = rule_id(expiry?);
    Some(format!("expiry-date=\"{date}\", rule-id=\"{rule}\""))
}

pub(crate) fn rule_id(expiry: &Expiry) -> String {
    utf8_percent_encode(&expiry.rule_id, ESCAPED).to_string()
}

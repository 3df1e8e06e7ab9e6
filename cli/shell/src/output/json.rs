//! The parts of JSON output that is byte-identical to that of Ozone's tools.

use std::collections::BTreeMap;

use ozone_client::wire::hdds::KeyValue;
pub use ozone_common::json::pretty;
use serde::{Serialize, Serializer};
use time::OffsetDateTime;
use time::macros::format_description;

/// An array that is serialized incrementally, so that a long listing need not fit in memory.
#[derive(Debug, Default)]
pub(crate) struct Array {
    begun: bool,
}

impl Array {
    /// Serializes the next elements.
    pub(crate) fn more<T: Serialize>(
        &mut self,
        elements: impl IntoIterator<Item = T>,
    ) -> serde_json::Result<String> {
        let mut text = String::new();
        for element in elements {
            text.push_str(if self.begun { ", " } else { "[ " });
            text.push_str(&pretty(&element)?);
            self.begun = true;
        }
        Ok(text)
    }

    /// Returns the text that closes the array.
    pub(crate) fn end(self) -> &'static str {
        if self.begun { " ]\n" } else { "[ ]\n" }
    }
}

/// Milliseconds since the epoch, printed as `2020-07-28T12:31:50.112Z`.
#[derive(Debug, Clone, Copy)]
pub struct Instant(pub u64);

impl std::fmt::Display for Instant {
    /// A time after the year 9999 is printed as its number.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let form = format_description!(
            "[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z"
        );
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0) * 1_000_000);
        match time.ok().and_then(|time| time.format(form).ok()) {
            Some(text) => f.write_str(&text),
            None => write!(f, "{}", self.0),
        }
    }
}

impl Serialize for Instant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Name-value pairs, sorted by name.
pub(crate) type Pairs = BTreeMap<String, String>;

/// Converts protobuf pairs to a map, which serializes as a JSON object.
pub(crate) fn pairs(list: Vec<KeyValue>) -> Pairs {
    list.into_iter()
        .map(|pair| (pair.key, pair.value.unwrap_or_default()))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn text(value: &impl Serialize) -> String {
        pretty(value).unwrap()
    }

    #[test]
    fn fields_have_spaces_around_the_colon_and_two_of_indent() {
        let value = json!({"name": "a\"b", "dataSize": 1, "inner": {"link": false}});
        let expected = "{\n  \"name\" : \"a\\\"b\",\n  \"dataSize\" : 1,\n  \"inner\" : {\n    \
                        \"link\" : false\n  }\n}";
        assert_eq!(text(&value), expected);
    }

    #[test]
    fn arrays_open_and_close_on_the_lines_of_their_elements() {
        let value = json!([{"a": 1}, {"a": [1, 2]}]);
        let expected = "[ {\n  \"a\" : 1\n}, {\n  \"a\" : [ 1, 2 ]\n} ]";
        assert_eq!(text(&value), expected);
    }

    #[test]
    fn empty_arrays_and_objects_keep_one_space() {
        assert_eq!(text(&json!([])), "[ ]");
        assert_eq!(text(&json!({})), "{ }");
        let nested = json!({"a": {}, "b": [], "c": [{}]});
        let expected = "{\n  \"a\" : { },\n  \"b\" : [ ],\n  \"c\" : [ { } ]\n}";
        assert_eq!(text(&nested), expected);
    }

    #[test]
    fn a_streamed_array_equals_the_whole_array() {
        let all = vec![json!({"n": 1}), json!({"n": 2}), json!([])];
        let mut array = Array::default();
        let mut pieces = array.more(&all[..1]).unwrap();
        pieces += &array.more(&all[1..1]).unwrap();
        pieces += &array.more(&all[1..]).unwrap();
        pieces += array.end();
        assert_eq!(pieces, text(&all) + "\n");
        assert_eq!(Array::default().end(), "[ ]\n");
    }

    #[test]
    fn instants_are_utc_with_milliseconds() {
        assert_eq!(
            text(&Instant(1_595_939_510_112)),
            "\"2020-07-28T12:31:50.112Z\""
        );
        assert_eq!(text(&Instant(0)), "\"1970-01-01T00:00:00.000Z\"");
    }
}

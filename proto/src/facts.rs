//! The properties of a request that the conditions of policies test.

use prost::Message;
use prost::bytes::Bytes;

use crate::hdds::KeyValue;
use crate::namespace::RequestFacts;

/// The condition key with the names of all tags in a request.
pub const TAG_NAMES: &str = "s3:requestobjecttagkeys";
/// The start of the condition key of each such tag.
pub const TAG: &str = "s3:requestobjecttag/";

impl RequestFacts {
    /// Returns the facts of a request that is not one of S3.
    pub fn of_transport(is_secure: bool) -> Self {
        Self {
            is_secure,
            ..Self::default()
        }
    }

    /// Adds a value of a condition key, which is in lower case.
    pub fn add(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.values.push(KeyValue {
            key: key.into(),
            value: Some(value.into()),
        });
    }

    /// Adds a tag that the request sets.
    pub fn add_tag(&mut self, name: &str, value: &str) {
        self.add(TAG_NAMES, name);
        self.add(format!("{TAG}{}", name.to_ascii_lowercase()), value);
    }

    /// Returns the form in a call's context.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

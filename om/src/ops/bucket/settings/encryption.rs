//! Changes of the default encryption of a bucket.

use ozone_proto::settings::Encryption;

use super::Rules;

impl Rules for Encryption {}

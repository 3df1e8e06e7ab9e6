//! Changes of the tags of a bucket.

use ozone_proto::settings::Tags;

use super::Rules;

impl Rules for Tags {}

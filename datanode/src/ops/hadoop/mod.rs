//! Translates the commands of Apache Ozone's Hadoop client.

pub(crate) mod read;
pub(crate) mod write;

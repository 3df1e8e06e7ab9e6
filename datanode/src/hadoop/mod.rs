//! Translates the commands of Apache Ozone's Hadoop client.

pub(crate) mod write;

//! Reads, block locations and checksums.

//! hsync and lease recovery.

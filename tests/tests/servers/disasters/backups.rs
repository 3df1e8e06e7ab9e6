//! Restores from backups.

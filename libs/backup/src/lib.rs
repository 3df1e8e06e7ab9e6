//! Backups of the metadata of an OM or SCM.

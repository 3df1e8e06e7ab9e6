//! Creating and writing files.

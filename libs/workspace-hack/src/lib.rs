//! Unifies the features of the workspace's shared dependencies: see `Cargo.toml`.

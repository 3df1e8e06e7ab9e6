//! The replicated state: the [`machine`] applies [`ops`] to the [`model`] and to the [`tables`].

pub(crate) mod machine;
pub(crate) mod model;
pub(crate) mod ops;
mod reads;
pub(crate) mod rows;
pub(crate) mod settled;
pub(crate) mod tables;

pub(crate) use reads::CONTAINER_PAGE;

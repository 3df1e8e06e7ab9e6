//! The long tests of [`crate::delegations`].

mod crossing;
mod faults;
mod requests;
mod visibility;

//! Three OMs and three SCMs on a private network, whose leaders fail. docs/design/testing.md has the options.

mod clock;
mod cluster;
mod faults;
mod isolation;
mod ledger;
mod load;
mod network;
mod pauses;
mod quota;
mod rounds;
mod survival;

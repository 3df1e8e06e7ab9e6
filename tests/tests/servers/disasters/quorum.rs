//! The loss of a majority of the OMs or SCMs.

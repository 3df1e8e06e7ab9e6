//! An SCM that goes back in time, or is lost.

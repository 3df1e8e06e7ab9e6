//! An OM that goes back in time, or is lost.

//! One read interface for the live database, a batch that is being applied, and a checkpoint. All read-only code uses
//! [`Rows`].

use ozone_kv::{Derived, Recording, RowSource};

use crate::error::OmError;
use crate::store::layout_version::LayoutVersion;

/// A source from which the [tables](crate::tables) of the OM read.
pub trait Rows: RowSource<Error = OmError> {
    /// Returns the index of the snapshot that these rows belong to, or 0 for the live database.
    fn snapshot(&self) -> u64 {
        0
    }

    /// Returns the layout of the command that is being applied, or the newest for a read.
    fn layout(&self) -> LayoutVersion {
        LayoutVersion::CURRENT
    }

    /// Precedes a long scan in a request that usually reads a few rows. Fails with [`OmError::NotInMemory`] for the view of an
    /// async thread, so that the read is repeated on a blocking one.
    fn check_may_block(&self) -> Result<(), OmError> {
        Ok(())
    }

    /// Returns the values that are kept for exactly these rows, if there are any.
    fn derived(&self) -> Option<&Derived> {
        None
    }
}

impl<R: Rows + ?Sized> Rows for Recording<'_, R> {}

impl<R: Rows + ?Sized> Rows for &R {
    fn snapshot(&self) -> u64 {
        (**self).snapshot()
    }

    fn layout(&self) -> LayoutVersion {
        (**self).layout()
    }

    fn check_may_block(&self) -> Result<(), OmError> {
        (**self).check_may_block()
    }

    fn derived(&self) -> Option<&Derived> {
        (**self).derived()
    }
}

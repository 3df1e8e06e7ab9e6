//! The OM's tables, each with the types of its keys and rows. Names and key formats follow Apache Ozone; most values
//! are the rows of `namespace.proto`.
//!
//! ```no_run
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//!     FILE.get(db, &ChildKey::of(dir, b"a"))?;
//!     let _: Option<InodeRow> = ROOT.get(db, &RootKey)?;
//!     let _: Option<InodeId> = ROOT.get_as(db, &RootKey)?;
//!     FILE.put(batch, &ChildKey::of(dir, b"a"), row);
//!     INODE.put(batch, &InodeKey::of(dir, row.id()), row);
//!     ROOT.delete(batch, &RootKey);
//!     EXTENT.scan(db, &FileId::of(dir, row).segments(), 10)?;
//!     let _: Vec<(_, BucketRow)> = BUCKET.scan(db, &Keys::all(), 10)?;
//!     InodeKey::new(dir.volume(), dir.bucket(), row.id());
//!     Ok(())
//! }
//! ```
//!
//! # Mistakes that do not compile
//!
//! Each example changes one line of the function above.
//!
//! A read with the key of another table:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! FILE.get(db, &InodeKey::of(dir, row.id()))?;
//! # Ok(())
//! # }
//! ```
//!
//! A read of another row:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! let _: Option<BucketRow> = ROOT.get(db, &RootKey)?;
//! # Ok(())
//! # }
//! ```
//!
//! A read of the fields of another row:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! let _: Option<BucketIds> = ROOT.get_as(db, &RootKey)?;
//! # Ok(())
//! # }
//! ```
//!
//! A write with plain bytes as the key:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! FILE.put(batch, &b"/1/2/3/a".to_vec(), row);
//! # Ok(())
//! # }
//! ```
//!
//! A write of another row:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! ORPHAN.put(batch, &InodeKey::of(dir, row.id()), row);
//! # Ok(())
//! # }
//! ```
//!
//! A deletion with another key of the same column family:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! ROOT.delete(batch, &NextIdKey);
//! # Ok(())
//! # }
//! ```
//!
//! A scan with the keys of another table:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! INLINE.scan(db, &FileId::of(dir, row).segments(), 10)?;
//! # Ok(())
//! # }
//! ```
//!
//! A scan for other rows:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! let _: Vec<(_, VolumeRow)> = BUCKET.scan(db, &Keys::all(), 10)?;
//! # Ok(())
//! # }
//! ```
//!
//! A key with swapped ids:
//!
//! ```compile_fail
//! # use ozone_kv::*; use ozone_proto::namespace::*; use ozone_om_schema::*;
//! # fn example(db: &Db, batch: &mut Batch, dir: &DirRef, row: &InodeRow) -> Result<(), KvError> {
//! InodeKey::new(dir.bucket(), dir.volume(), row.id());
//! # Ok(())
//! # }
//! ```

pub mod comparison;
mod entry;
mod keys;
pub mod partitions;
mod schema;
mod values;

pub use entry::EntryKey;
pub use keys::binary::*;
pub use keys::decimal::*;
pub use keys::drafts::*;
pub use keys::former_directories::*;
pub use keys::journal::*;
pub use keys::kept_files::*;
pub use keys::named::*;
pub use schema::*;
pub use values::*;

//! Replaces functions with which RocksDB only describes itself. They take most of the time of opening a small database.
//!
//! The linker takes the first definition of a symbol (see `build.rs`). If RocksDB renames one, runs only become slower.
#![allow(unsafe_code)]

/// Would write a line to the file `LOG`.
#[unsafe(export_name = "_ZN7rocksdb9EnvLogger4LogvEPKcP13__va_list_tag")]
extern "C" fn log() {}

/// Would format the options of a table for that file.
#[unsafe(export_name = "_ZNK7rocksdb19ColumnFamilyOptions4DumpEPNS_6LoggerE")]
extern "C" fn dump_table_options() {}

/// Would parse the file `OPTIONS` that RocksDB has just written. C++ returns a `Status` through a hidden first argument.
#[unsafe(export_name = "_ZN7rocksdb20RocksDBOptionsParser28VerifyRocksDBOptionsFromFileERKNS_13ConfigOptionsERKNS_9DBOptionsE\
    RKSt6vectorINSt7__cxx1112basic_stringIcSt11char_traitsIcESaIcEEESaISD_EERKS7_INS_19ColumnFamilyOptionsESaISI_EE\
    RKSD_PNS_10FileSystemE")]
unsafe extern "C" fn verify_options_file(status: *mut [usize; 2]) -> *mut [usize; 2] {
    // SAFETY: a `Status` is a word of codes and the address of a message. Zeros mean success.
    unsafe { status.write([0; 2]) };
    status
}

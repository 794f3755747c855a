//! Lets RocksDB delete files one at a time, with pauses.
//!
//! A merge makes many large files obsolete at once. A file system that discards freed blocks keeps the disk busy meanwhile, and each
//! sync of the log waits. RocksDB renames such files to `*.trash`, and deletes those that are left when the database is opened again.

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Env, Options};

/// More than a busy node writes, so that the trash does not grow.
const BYTES_PER_SECOND: i64 = 256 << 20;

/// While the trash is more than this part of all files, further ones are deleted at once. One merge can make most of a small database
/// obsolete.
const TRASH_PART_MAX: f64 = 0.9;

/// Gives a database these threads, and limits the rate of its deletions.
#[expect(unsafe_code, reason = "the crate rocksdb has no file manager")]
pub(super) fn set_env_with_limit(database: &mut Options, env: &Env) {
    database.set_env(env);
    // SAFETY: both pointers come from live objects, and `database` is borrowed exclusively. The options share the ownership of the
    // manager, so destroying this handle leaves it alive. The manager refers to `env`, which `set_env` keeps as long as the database.
    unsafe {
        let manager = ffi::rocksdb_sst_file_manager_create(env.as_raw_ptr());
        ffi::rocksdb_sst_file_manager_set_delete_rate_bytes_per_second(manager, BYTES_PER_SECOND);
        ffi::rocksdb_sst_file_manager_set_max_trash_db_ratio(manager, TRASH_PART_MAX);
        ffi::rocksdb_options_set_sst_file_manager(database.as_raw_ptr(), manager);
        ffi::rocksdb_sst_file_manager_destroy(manager);
    }
}

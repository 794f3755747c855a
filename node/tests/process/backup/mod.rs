//! Tests of backups and restores.

mod archive;
mod keys;
mod restore;
pub mod s3;
mod under_load;

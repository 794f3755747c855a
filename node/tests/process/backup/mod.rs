//! Tests of backups and restores.

mod archive;
mod restore;
pub mod s3;
mod under_load;

//! Tests of backups and restores.

mod archive;
mod restore;
mod s3;
mod under_load;

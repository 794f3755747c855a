//! Tests of the replica with random histories, and with the records that fencing has to refuse.

mod agreement;
mod cost;
mod coverage;
mod damage;
mod definitions;
mod fencing;
mod groups;
mod indexes;
mod marks;
mod meters;
mod notices;
mod purge;
mod requests;
mod shard;
mod values;
mod world;

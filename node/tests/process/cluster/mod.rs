//! Tests of nodes that fail, come, go and are upgraded.

mod addresses;
mod audit;
mod background;
mod basics;
mod behind;
mod builtin_worker;
mod confirmed;
mod crashes;
mod damaged;
mod disks;
mod folders;
mod formats;
mod founding;
mod golden;
pub mod members;
mod outages;
mod recover;
mod regions;
mod reports;
mod sick;
mod upkeep;

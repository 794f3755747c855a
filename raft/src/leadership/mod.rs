//! Decides who should lead a group, and hands leaderships over.

pub(crate) mod candidacy;
pub(crate) mod delay;
pub(crate) mod relief;
pub(crate) mod succession;
pub(crate) mod transfer;

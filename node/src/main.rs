//! `quorusd`: a node of Quorus. Its commands are in [`quorus_node::cli`].

use std::process::ExitCode;

/// Rust and RocksDB (through its feature `jemalloc`) share one allocator. Two allocators would
/// fragment each other's memory.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Options of the allocator: a background thread returns freed memory to the system within ten seconds,
/// so that the process shrinks again after a burst of work. Until then, new memtables use the memory
/// of flushed ones without page faults. With few arenas, they are more likely to find it.
/// `MALLOC_CONF` in the environment is read later, and wins.
#[unsafe(export_name = "malloc_conf")]
#[expect(unsafe_code, reason = "jemalloc reads its options from the pointer of this name, if there is one")]
pub static MALLOC_CONF: &[u8; 71] = b"background_thread:true,dirty_decay_ms:10000,muzzy_decay_ms:0,narenas:4\0";

fn main() -> ExitCode {
    quorus_node::cli::run()
}

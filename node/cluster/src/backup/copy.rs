//! Writes a copy of a group's state to the archive.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorus_engine::Timestamp;
use quorus_node_base::aside::LowPriority;
use quorus_node_state::archive::{
    Archive, CopyFile, CopyName, Damaged, PartFile,
    files::{encode_json, hex},
};
use quorus_raft::{GroupId, StateCopy};
use sha2::{Digest, Sha256};
use tokio::task::yield_now;

use super::BackupError;

/// A part of a backup copy is complete once it has at least this many bytes.
const PART_BYTES: usize = 8 << 20;
/// Maximum number of bytes that a node copies in a second, so that its runs don't wait for the network or the disk.
/// One copy is written at a time.
const BYTES_PER_SECOND: f64 = 20.0 * 1024.0 * 1024.0;
/// Below this rate, the hashes get the usual priority. Otherwise a copy might hardly advance on a saturated machine.
const LEAST_BYTES_PER_SECOND: f64 = BYTES_PER_SECOND / 10.0;

/// Writes a backup copy. `time` is when it was made.
pub(super) async fn upload(
    archive: &Archive,
    group: GroupId,
    name: CopyName,
    mut copy: StateCopy,
    time: Timestamp,
) -> Result<(), BackupError> {
    let (mut parts, mut rows) = (Vec::new(), Sha256::new());
    let (mut part, mut rows_of_part) = (BytesMut::new(), Sha256::new());
    let mut priority = LowPriority::default();
    loop {
        // The read keeps the usual priority: one that waits long for the CPU would count as a disk that hangs.
        let chunk = copy.next_chunk()?;
        let is_last = chunk.is_none();
        if let Some(chunk) = chunk {
            // At the full rate, this takes a third of a core that has no instructions for SHA-256.
            priority.run(Duration::from_secs_f64(chunk.len() as f64 / LEAST_BYTES_PER_SECOND), || {
                part.extend_from_slice(&chunk);
                rows_of_part.update(&chunk);
                rows.update(&chunk);
            });
        }
        if part.len() >= PART_BYTES || (is_last && !part.is_empty()) {
            let content = part.split().freeze();
            // A backup copy of the same entry has the same parts, so one that another leader has begun is continued.
            // Another release may have made other parts.
            let part = name.part(group, parts.len());
            if !archive.create(&part, content.clone()).await? {
                archive.delete(&part).await?;
                write(archive, &part, content.clone()).await?;
            }
            parts.push(PartFile { bytes: content.len() as u64, sha256: hex(&rows_of_part.finalize_reset()) });
            tokio::time::sleep(Duration::from_secs_f64(content.len() as f64 / BYTES_PER_SECOND)).await;
        }
        if is_last {
            break;
        }
        yield_now().await;
    }
    let (term, index, time_ms, rows_sha256) = (copy.term(), copy.index(), time.0, hex(&rows.finalize()));
    let done = CopyFile { term, index, mark: name.mark, time_ms, parts, rows_sha256 };
    // The file of another leader differs in its time.
    archive.create(&name.done(group), encode_json(&done)).await?;
    Ok(())
}

/// Writes a file that another leader may have written, too. Fails if that one has another content.
pub(super) async fn write(archive: &Archive, name: &str, content: Bytes) -> Result<(), BackupError> {
    if archive.create(name, content).await? {
        return Ok(());
    }
    Err(archive.damaged(name, Damaged("it exists with another content than this node writes".to_owned())).into())
}

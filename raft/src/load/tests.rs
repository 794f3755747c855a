use std::sync::Arc;

use super::*;
use crate::{
    disk::MemoryDisk,
    testing::{GROUP, Records, open, records},
};

fn entries(indexes: impl IntoIterator<Item = Index>) -> Vec<Entry> {
    indexes.into_iter().map(|index| Entry { index, term: 4, record: format!("r{index}").into() }).collect()
}

/// Loads two rows and the records 3 to 6, of which the rows include the first.
fn load(disk: &dyn Disk) {
    let mut loader = Loader::begin(disk, GROUP..GROUP + 1, (4, 3)).unwrap();
    for index in [1_u64, 3] {
        loader.row(&index.to_be_bytes(), format!("saved{index}").into()).unwrap();
    }
    loader.apply(&mut Records, &entries([3, 4, 6])).unwrap();
    let mut batch = Batch::new();
    loader.finish(10, 1, &mut batch).unwrap();
    disk.write(batch, Durability::Synced).unwrap();
}

#[tokio::test]
async fn the_group_opens_with_all_rows_and_takes_records() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let mut interrupted = Loader::begin(&*disk, GROUP..GROUP + 1, (1, 1)).unwrap();
    interrupted.row(b"left", Bytes::from_static(b"over")).unwrap();
    interrupted.write_rows().unwrap();
    load(&*disk);
    assert_eq!(records(&*disk), ["saved1", "saved3", "r4", "r6"]);
    assert!(Loader::begin(&*disk, GROUP..GROUP + 1, (1, 1)).is_err(), "a replica is not overwritten");

    for start in ["first", "second"] {
        let (host, group) = open(&disk).await;
        let term = group.leadership().wait_for(|now| now.here).await.unwrap().term;
        assert!(term > 4, "later than all terms in the state");
        let proposed = group.propose(term, Bytes::from(start)).await.unwrap();
        assert_eq!(proposed.answer, start);
        assert_eq!(group.status().voters, [(10, 1)]);
        host.shutdown().await;
    }
    assert_eq!(records(&*disk), ["saved1", "saved3", "r4", "r6", "first", "second"]);
}

#[tokio::test]
async fn a_group_without_records_can_be_loaded() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let mut batch = Batch::new();
    Loader::begin(&*disk, GROUP..GROUP + 1, (0, 0)).unwrap().finish(10, 1, &mut batch).unwrap();
    disk.write(batch, Durability::Synced).unwrap();
    let (host, group) = open(&disk).await;
    let term = group.leadership().wait_for(|now| now.here).await.unwrap().term;
    group.propose(term, Bytes::from_static(b"first")).await.unwrap();
    host.shutdown().await;
}

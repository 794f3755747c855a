//! Tests that a notice is stored with its decision, and deleted when it was sent.

use quorus_engine::RunUid;
use quorus_proto::log;

use super::{
    requests::{apply, run, shard},
    shard::{Shard, entry},
};
use crate::{
    replica::{BatchAnswer, RecordAnswer},
    store::NoticeKey,
};

fn notice(notifier: &str) -> log::Notice {
    log::Notice { notifier: notifier.to_owned(), cause: log::NoticeCause::Failed.into(), ..log::Notice::default() }
}

fn stored(shard: &Shard) -> Vec<(u128, u32, String)> {
    let notices = shard.store.notices_after(None, 100).unwrap();
    notices.into_iter().map(|(key, notice)| (key.uid.0, key.number, notice.notifier)).collect()
}

#[test]
fn a_notice_is_stored_with_its_decision_until_it_was_sent() {
    let mut shard = shard();
    let told = |uid: u128, id: &str| log::RunBatch { notices: vec![notice("a"), notice("b")], ..run(uid, id, "req", 10, None) };
    apply(&mut shard, vec![told(1, "one"), told(2, "two")]);
    let all = [(1, 0, "a".to_owned()), (1, 1, "b".to_owned()), (2, 0, "a".to_owned()), (2, 1, "b".to_owned())];
    assert_eq!(stored(&shard), all);

    // A decision that is refused stores no notice.
    let refused = log::Record { term: 1, batches: vec![told(1, "one")], ..log::Record::default() };
    assert_eq!(shard.apply(&[entry(3, &refused)]), [RecordAnswer::Batches(vec![BatchAnswer::IdTaken])]);
    assert_eq!(stored(&shard), all);

    let sent = NoticeKey { uid: RunUid(1), seq: 0, number: 1 }.sent();
    // The second message for the same notice changes nothing.
    let record = log::Record { term: 1, sent_notices: vec![sent.clone(), sent], ..log::Record::default() };
    shard.apply(&[entry(4, &record)]);
    assert_eq!(stored(&shard), [all[0].clone(), all[2].clone(), all[3].clone()]);
    let after = shard.store.notices_after(Some(NoticeKey { uid: RunUid(1), seq: 0, number: 0 }), 1).unwrap();
    assert_eq!(after.iter().map(|(key, _)| key.uid).collect::<Vec<_>>(), [RunUid(2)]);
}

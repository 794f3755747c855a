//! The marks that this node knows.
//!
//! A mark is a moment to which the whole cluster can be restored; `docs/design/backup.md` explains
//! them. The leader of group 0 commits them. Other nodes learn of a mark from their replicas of group 0,
//! from messages of other nodes, and from the state of a shard that they begin to lead.
//!
//! Invariant: before a node learns of a change that was made after a mark, it has learned of the mark.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use futures::{Stream, StreamExt, stream};
use tokio::sync::watch;
use tonic::{
    Request, Response, Status,
    codegen::http::{HeaderMap, HeaderValue},
};

use crate::archive::Mark;

/// Metadata with the highest backup mark that the sender of a request or answer knows.
const MARK_METADATA: &str = "quorus-mark";
/// A backup mark in a message that is later than the year 9999 is ignored. No node commits such a mark.
const MARK_MAX: Mark = 253_402_300_800_000;

/// The backup marks that this node knows. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Marks {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    known: watch::Sender<Mark>,
    /// The last backup mark in this node's replica of group 0.
    own: AtomicU64,
    /// True if the cluster has a backup, as far as this node knows.
    needed: AtomicBool,
}

impl Marks {
    /// The highest mark that this node knows. 0 while the cluster has no backup, so that nothing has to
    /// carry marks then.
    pub fn current(&self) -> Mark {
        let Inner { known, own, needed } = &*self.inner;
        let known = *known.borrow();
        // A mark from another node that is not in this node's replica yet shows that there is a backup.
        if needed.load(Ordering::Acquire) || known > own.load(Ordering::Acquire) { known } else { 0 }
    }

    /// The highest mark that this node knows, also if the cluster has no backup any more.
    pub fn highest(&self) -> Mark {
        *self.inner.known.borrow()
    }

    /// Watches the highest backup mark that this node knows.
    pub fn subscribe(&self) -> watch::Receiver<Mark> {
        self.inner.known.subscribe()
    }

    /// Takes note of a backup mark.
    pub fn learn(&self, mark: Mark) {
        self.inner.known.send_if_modified(|known| {
            let is_new = mark > *known;
            *known = mark.max(*known);
            is_new
        });
    }

    /// Called when this node's replica of group 0 applies a backup mark.
    pub(in crate::system) fn committed(&self, mark: Mark) {
        self.inner.needed.store(true, Ordering::Release);
        self.learn(mark);
        self.inner.own.fetch_max(mark, Ordering::AcqRel);
    }

    /// Called when the whole state of group 0 was read.
    pub(in crate::system) fn restored(&self, mark: Mark, needed: bool) {
        self.learn(mark);
        self.inner.own.fetch_max(mark, Ordering::AcqRel);
        self.set_needed(needed);
    }

    pub(in crate::system) fn set_needed(&self, needed: bool) {
        self.inner.needed.store(needed, Ordering::Release);
    }

    /// Sends a request to another node. Both nodes take over the higher one of their backup marks.
    pub async fn exchange<M, A, F>(&self, mut request: Request<M>, send: impl FnOnce(Request<M>) -> F) -> Result<Response<A>, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.write_to(request.metadata_mut().as_mut());
        let answer = send(request).await;
        self.learn_from(match &answer {
            Ok(answer) => answer.metadata().as_ref(),
            Err(status) => status.metadata().as_ref(),
        });
        answer
    }

    /// Adds the highest backup mark that this node knows to the headers of a request or answer.
    pub fn write_to(&self, headers: &mut HeaderMap) {
        let mark = self.current();
        if mark > 0 {
            headers.insert(MARK_METADATA, HeaderValue::from(mark));
        }
    }

    /// Learns of the backup mark in the headers of a request or answer. They must come from another node.
    pub fn learn_from(&self, headers: &HeaderMap) {
        let mark = headers.get(MARK_METADATA).and_then(|mark| mark.to_str().ok()?.parse().ok());
        if let Some(mark) = mark.filter(|mark| *mark < MARK_MAX) {
            self.learn(mark);
        }
    }

    /// Puts a message with the highest backup mark that this node knows before the next item of a stream, whenever the
    /// mark has risen.
    pub fn announce<T>(self, items: impl Stream<Item = T>, message: impl Fn(Mark) -> T) -> impl Stream<Item = T> {
        let mut told = 0;
        items.flat_map(move |item| {
            let mark = self.current();
            let news = (mark > told).then(|| message(mark));
            told = mark.max(told);
            stream::iter(news.into_iter().chain([item]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_backup_nothing_carries_marks() {
        let marks = Marks::default();
        assert_eq!(marks.current(), 0);
        marks.committed(7);
        assert_eq!(marks.current(), 7);
        marks.set_needed(false);
        assert_eq!(marks.current(), 0);
        marks.learn(9);
        assert_eq!(marks.current(), 9, "another node knows of a backup that this one does not know of yet");
        marks.learn(8);
        assert_eq!(marks.current(), 9);
    }

    #[tokio::test]
    async fn both_sides_of_a_request_know_the_higher_mark_afterwards() {
        let (asking, answering) = (Marks::default(), Marks::default());
        for (first, second) in [(3, 0), (3, 5)] {
            asking.learn(first);
            answering.learn(second);
            let there = answering.clone();
            let answer = asking.exchange(Request::new(()), |request| async move {
                there.learn_from(request.metadata().as_ref());
                let mut answer = Response::new(());
                there.write_to(answer.metadata_mut().as_mut());
                Ok(answer)
            });
            answer.await.unwrap();
            assert_eq!((asking.current(), answering.current()), (first.max(second), first.max(second)));
        }
    }

    #[tokio::test]
    async fn a_stream_tells_of_a_mark_before_the_next_item() {
        let marks = Marks::default();
        let learning = marks.clone();
        let items = stream::iter([1, 2, 3]).inspect(move |item| learning.learn(if *item < 2 { 0 } else { 10 }));
        assert_eq!(marks.announce(items, |mark| mark).collect::<Vec<_>>().await, [1, 10, 2, 3]);
    }
}

//! Moves the bytes of one direction of a connection, by rules that can change at any time.
//!
//! The reading half stamps each piece of data with the time at which it may be delivered. The
//! writing half waits for that time, and while the direction is frozen. So any number of pieces is on
//! its way at the same time, and a delay does not limit the throughput. What is held between the
//! halves is limited, so that a fast sender is slowed down as by a slow network. A frozen direction
//! does not read, either. So an end or a break of the stream goes unnoticed until the direction is no
//! longer frozen, as on a network that loses all packets.

use std::{io, sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

use super::rules::Flow;

/// The largest size of a piece in bytes.
const PIECE_BYTES: usize = 16 * 1024;
/// The most that a direction holds, in bytes. With a delay of 100 ms this is 80 MiB a second.
const HELD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// What a piece counts on top of its bytes, which limits the number of small ones.
const PIECE_OVERHEAD_BYTES: usize = 256;
/// After which time a lost packet is sent again: the shortest timeout of TCP on Linux.
const SENT_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// How late a timer of tokio is on an idle machine at most. It rounds both the deadline and the wait up to milliseconds.
const TIMER_LATENESS: Duration = Duration::from_millis(2);

/// How a direction of a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The sender ended the stream, and the receiver was told.
    Finished,
    /// One side broke the connection.
    Broken,
}

/// Moves bytes until the stream ends. The present `flow` applies to each piece.
///
/// When `half_closed` becomes true, the receiver is told that the stream has ended, and all further
/// data is discarded.
pub async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    flow: watch::Receiver<Flow>,
    half_closed: watch::Receiver<bool>,
    seed: u64,
) -> Ended {
    let (pieces, queue) = mpsc::unbounded_channel();
    let ended = tokio::join!(read(&mut from, pieces, flow.clone(), seed), write(&mut to, queue, flow, half_closed));
    match ended {
        (Ok(()), Ok(())) => Ended::Finished,
        _ => Ended::Broken,
    }
}

/// Bytes that the proxy has received and not yet passed on.
struct Piece {
    bytes: Vec<u8>,
    /// The time at which it may be delivered.
    due: Instant,
    /// Its part of [`HELD_BYTES_MAX`].
    _room: OwnedSemaphorePermit,
}

async fn read(
    from: &mut (impl AsyncRead + Unpin),
    pieces: mpsc::UnboundedSender<Piece>,
    mut flow: watch::Receiver<Flow>,
    seed: u64,
) -> io::Result<()> {
    let (mut dice, mut last) = (Rng::new(seed), Instant::now());
    let (room, mut buffer) = (Arc::new(Semaphore::new(HELD_BYTES_MAX)), vec![0; PIECE_BYTES]);
    loop {
        thaw(&mut flow).await;
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        let late = lateness(*flow.borrow(), &mut dice);
        // A piece is never delivered before an earlier one.
        last = last.max(Instant::now() + late);
        let size = u32::try_from(count + PIECE_OVERHEAD_BYTES).unwrap_or(u32::MAX);
        // This waits while too much is held. The semaphore is never closed.
        let Ok(room) = room.clone().acquire_many_owned(size).await else { return drain(from).await };
        // The writing half has ended, because the receiver closed the connection or the direction
        // was half-closed.
        if pieces.send(Piece { bytes: buffer[..count].to_vec(), due: last, _room: room }).is_err() {
            return drain(from).await;
        }
    }
}

/// How long a piece is on its way. If it is lost, it comes when it is sent again.
fn lateness(flow: Flow, dice: &mut Rng) -> Duration {
    let jitter = u64::try_from(flow.jitter.as_micros()).unwrap_or(u64::MAX);
    let jitter = Duration::from_micros(if jitter == 0 { 0 } else { dice.below(jitter.saturating_add(1)) });
    let is_lost = flow.lost_percent > 0 && dice.below(100) < flow.lost_percent;
    flow.delay + jitter + if is_lost { SENT_AGAIN_AFTER } else { Duration::ZERO }
}

async fn write(
    to: &mut (impl AsyncWrite + Unpin),
    mut queue: mpsc::UnboundedReceiver<Piece>,
    mut flow: watch::Receiver<Flow>,
    mut half_closed: watch::Receiver<bool>,
) -> io::Result<()> {
    loop {
        let next = tokio::select! {
            // Half-closing has priority, so that it takes effect before more data moves.
            biased;
            () = becomes_true(&mut half_closed) => None,
            piece = queue.recv() => piece,
        };
        let Some(piece) = next else { break };
        // If the delay is removed, delayed pieces are delivered at once.
        tokio::select! {
            () = sleep_exactly_until(piece.due) => {}
            () = becomes_prompt(&mut flow) => {}
        }
        thaw(&mut flow).await;
        to.write_all(&piece.bytes).await?;
        let rate = flow.borrow().bytes_per_second;
        if let Some(rate) = rate {
            let takes = Duration::from_micros((piece.bytes.len() as u64).saturating_mul(1_000_000) / rate.max(1));
            tokio::select! {
                () = sleep(takes) => {}
                () = becomes_unlimited(&mut flow) => {}
            }
        }
    }
    // A frozen direction does not deliver the end of the stream, either.
    thaw(&mut flow).await;
    queue.close();
    to.shutdown().await
}

/// Waits for the last part of the time in a thread, whose timer is exact.
async fn sleep_exactly_until(due: Instant) {
    let left = || due.saturating_duration_since(Instant::now());
    if left() > TIMER_LATENESS {
        sleep_until(due - TIMER_LATENESS).await;
    }
    if !left().is_zero() {
        let (rest, began) = (left(), std::time::Instant::now());
        let _ = tokio::task::spawn_blocking(move || std::thread::sleep(rest.saturating_sub(began.elapsed()))).await;
    }
    // Time is left only if the clock of the runtime is paused, or the thread did not start.
    if !left().is_zero() {
        sleep_until(due).await;
    }
}

/// Reads and discards everything, so that the sender notices nothing.
async fn drain(from: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut thrown_away = vec![0; PIECE_BYTES];
    while from.read(&mut thrown_away).await? > 0 {}
    Ok(())
}

async fn until<T>(watched: &mut watch::Receiver<T>, is: impl FnMut(&T) -> bool) {
    // If the sender of the rules is gone, the value can't change any more. Then this waits until
    // the connection is dropped.
    if watched.wait_for(is).await.is_err() {
        std::future::pending::<()>().await;
    }
}

async fn thaw(flow: &mut watch::Receiver<Flow>) {
    until(flow, |now| !now.frozen).await;
}

async fn becomes_prompt(flow: &mut watch::Receiver<Flow>) {
    until(flow, |now| now.delay.is_zero() && now.jitter.is_zero() && now.lost_percent == 0).await;
}

async fn becomes_unlimited(flow: &mut watch::Receiver<Flow>) {
    until(flow, |now| now.bytes_per_second.is_none()).await;
}

async fn becomes_true(half_closed: &mut watch::Receiver<bool>) {
    until(half_closed, |now| *now).await;
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{DuplexStream, ReadHalf, WriteHalf, duplex, split},
        task::JoinHandle,
    };

    use super::*;

    /// A direction under test, from `sender` to `receiver`.
    struct Line {
        sender: DuplexStream,
        receiver: DuplexStream,
        flow: watch::Sender<Flow>,
        half_closed: watch::Sender<bool>,
        pump: JoinHandle<Ended>,
        /// The other direction of both ends, which is not tested.
        _other: (WriteHalf<DuplexStream>, ReadHalf<DuplexStream>),
    }

    fn line(flow: Flow) -> Line {
        let (sender, near) = duplex(1 << 20);
        let (far, receiver) = duplex(1 << 20);
        let ((from, back_write), (back_read, to)) = (split(near), split(far));
        let (flow, flows) = watch::channel(flow);
        let (half_closed, closes) = watch::channel(false);
        let pump = tokio::spawn(pump(from, to, flows, closes, 7));
        Line { sender, receiver, flow, half_closed, pump, _other: (back_write, back_read) }
    }

    async fn read_exactly(line: &mut Line, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        line.receiver.read_exact(&mut bytes).await.unwrap();
        bytes
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn without_rules_bytes_and_the_end_pass_at_once() {
        let mut line = line(Flow::default());
        let begin = Instant::now();
        line.sender.write_all(b"hello").await.unwrap();
        assert_eq!(read_exactly(&mut line, 5).await, b"hello");
        line.sender.shutdown().await.unwrap();
        assert_eq!(line.receiver.read(&mut [0; 8]).await.unwrap(), 0);
        assert_eq!(line.pump.await.unwrap(), Ended::Finished);
        assert_eq!(begin.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_delay_holds_back_each_byte_and_keeps_the_order() {
        let mut line = line(Flow { delay: SECOND, jitter: SECOND, ..Flow::default() });
        let begin = Instant::now();
        for number in 0..20u8 {
            line.sender.write_all(&[number; 100]).await.unwrap();
            tokio::task::yield_now().await;
        }
        let bytes = read_exactly(&mut line, 2000).await;
        assert!(bytes.is_sorted(), "order is kept under jitter");
        assert!(begin.elapsed() >= SECOND && begin.elapsed() <= 2 * SECOND + Duration::from_millis(5), "{:?}", begin.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_delay_does_not_limit_how_many_messages_are_on_their_way() {
        let mut line = line(Flow { delay: SECOND, ..Flow::default() });
        let begin = Instant::now();
        for _ in 0..1000 {
            line.sender.write_all(&[1; 10]).await.unwrap();
            tokio::task::yield_now().await;
        }
        read_exactly(&mut line, 10_000).await;
        assert!(begin.elapsed() <= SECOND + Duration::from_millis(5), "{:?}", begin.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_lost_comes_later_and_in_its_order() {
        let mut line = line(Flow { lost_percent: 50, ..Flow::default() });
        let begin = Instant::now();
        for number in 0..50u8 {
            line.sender.write_all(&[number]).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert!(read_exactly(&mut line, 50).await.is_sorted());
        assert!(begin.elapsed() >= SENT_AGAIN_AFTER && begin.elapsed() < 2 * SENT_AGAIN_AFTER, "{:?}", begin.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_on_its_way_arrives_at_once_when_the_delay_is_lifted() {
        let mut line = line(Flow { delay: 1000 * SECOND, ..Flow::default() });
        let begin = Instant::now();
        line.sender.write_all(b"late").await.unwrap();
        tokio::time::advance(SECOND).await;
        line.flow.send(Flow::default()).unwrap();
        assert_eq!(read_exactly(&mut line, 4).await, b"late");
        assert!(begin.elapsed() < 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_direction_passes_nothing_not_even_the_end_until_it_thaws() {
        let mut line = line(Flow::frozen());
        line.sender.write_all(b"held").await.unwrap();
        line.sender.shutdown().await.unwrap();
        let mut byte = [0; 1];
        assert!(tokio::time::timeout(3600 * SECOND, line.receiver.read(&mut byte)).await.is_err(), "an hour passes, and nothing comes");
        line.flow.send(Flow::default()).unwrap();
        assert_eq!(read_exactly(&mut line, 4).await, b"held");
        assert_eq!(line.receiver.read(&mut byte).await.unwrap(), 0);
        assert_eq!(line.pump.await.unwrap(), Ended::Finished);
    }

    #[tokio::test(start_paused = true)]
    async fn freezing_stops_a_stream_in_the_middle() {
        let mut line = line(Flow::default());
        line.sender.write_all(b"before").await.unwrap();
        assert_eq!(read_exactly(&mut line, 6).await, b"before");
        line.flow.send(Flow::frozen()).unwrap();
        line.sender.write_all(b"after").await.unwrap();
        assert!(tokio::time::timeout(60 * SECOND, line.receiver.read(&mut [0; 1])).await.is_err());
        line.flow.send(Flow::default()).unwrap();
        assert_eq!(read_exactly(&mut line, 5).await, b"after");
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_bounds_the_bytes_per_second() {
        let mut line = line(Flow { bytes_per_second: Some(10_000), ..Flow::default() });
        let begin = Instant::now();
        line.sender.write_all(&vec![1; 100_000]).await.unwrap();
        read_exactly(&mut line, 100_000).await;
        // The last piece is delivered before its time at this rate has passed.
        assert!(begin.elapsed() >= 8 * SECOND && begin.elapsed() <= 10 * SECOND + SECOND / 10, "{:?}", begin.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_direction_that_stands_still_holds_a_bounded_number_of_bytes() {
        let mut line = line(Flow { delay: 1000 * SECOND, ..Flow::default() });
        let send = line.sender.write_all(&[1; 64 << 20]);
        assert!(tokio::time::timeout(10 * SECOND, send).await.is_err(), "the sender is pushed back");
    }

    #[tokio::test(start_paused = true)]
    async fn half_closing_tells_the_receiver_of_an_end_and_does_not_disturb_the_sender() {
        let mut line = line(Flow::default());
        line.half_closed.send(true).unwrap();
        assert_eq!(line.receiver.read(&mut [0; 1]).await.unwrap(), 0);
        line.sender.write_all(&vec![1; 4 << 20]).await.unwrap();
        line.sender.shutdown().await.unwrap();
        assert_eq!(line.pump.await.unwrap(), Ended::Finished);
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_that_hangs_up_is_a_break() {
        let mut line = line(Flow::default());
        drop((line.receiver, line._other));
        line.sender.write_all(b"into the void").await.unwrap();
        drop(line.sender);
        assert_eq!(line.pump.await.unwrap(), Ended::Broken);
    }
}

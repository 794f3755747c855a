//! A time axis without long idle times. If they were drawn to scale, a retry after some days would squeeze everything
//! else into a few pixels.

/// The length of the axis, in the units of drawings.
pub(super) const LENGTH: f64 = 1000.0;
/// An idle time is cut out if it is longer than this share of the total busy time.
const IDLE_MAX: f64 = 0.2;
/// The width of a cut, as a share of the total busy time.
const CUT: f64 = 0.02;

/// A part of the time axis.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Piece {
    from_ms: i64,
    to_ms: i64,
    begin: f64,
    end: f64,
    is_cut: bool,
}

/// Maps times to positions on the axis.
#[derive(Debug, Default)]
pub(super) struct Axis {
    pieces: Vec<Piece>,
}

impl Axis {
    /// Creates an axis. `busy` are the intervals in which a step was executed.
    pub(super) fn new(from_ms: i64, to_ms: i64, mut busy: Vec<(i64, i64)>) -> Self {
        busy.sort_unstable();
        let busy_ms: i64 = merged(&busy).iter().map(|(from, to)| to - from).sum();
        // If no step was executed, the axis shows the whole time without gaps.
        let busy_ms = if busy_ms == 0 { f64::INFINITY } else { busy_ms as f64 };
        let mut axis = Self::default();
        let mut at = from_ms;
        for (begin, end) in merged(&busy).into_iter().chain([(to_ms, to_ms)]) {
            axis.add(at, begin, busy_ms);
            axis.add(at.max(begin), end, f64::INFINITY);
            at = at.max(end);
        }
        let length = axis.pieces.last().map_or(1.0, |last| last.end);
        for piece in &mut axis.pieces {
            piece.begin *= LENGTH / length;
            piece.end *= LENGTH / length;
        }
        axis
    }

    /// Adds an idle interval. It is cut out if it is long compared with the busy time.
    fn add(&mut self, from_ms: i64, to_ms: i64, busy_ms: f64) {
        let length = (to_ms - from_ms) as f64;
        if length <= 0.0 {
            return;
        }
        let is_cut = length > busy_ms * IDLE_MAX;
        let begin = self.pieces.last().map_or(0.0, |last| last.end);
        let end = begin + if is_cut { busy_ms * CUT } else { length };
        self.pieces.push(Piece { from_ms, to_ms, begin, end, is_cut });
    }

    /// The position of a time on the axis.
    pub(super) fn place(&self, at_ms: i64) -> f64 {
        let Some(piece) = self.pieces.iter().find(|piece| at_ms <= piece.to_ms).or(self.pieces.last()) else { return 0.0 };
        let part = (at_ms - piece.from_ms) as f64 / (piece.to_ms - piece.from_ms) as f64;
        piece.begin + part.clamp(0.0, 1.0) * (piece.end - piece.begin)
    }

    /// The positions of the cuts: begin, end, and how many milliseconds were cut out.
    pub(super) fn cuts(&self) -> impl Iterator<Item = (f64, f64, i64)> {
        self.pieces.iter().filter(|piece| piece.is_cut).map(|piece| (piece.begin, piece.end, piece.to_ms - piece.from_ms))
    }
}

/// Merges intervals that overlap. `times` must be sorted by begin.
fn merged(times: &[(i64, i64)]) -> Vec<(i64, i64)> {
    let mut merged: Vec<(i64, i64)> = Vec::new();
    for (from, to) in times.iter().copied() {
        match merged.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(to),
            _ => merged.push((from, to)),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    /// The position of a time, rounded.
    fn place(axis: &Axis, at_ms: i64) -> i64 {
        axis.place(at_ms).round() as i64
    }

    #[test]
    fn a_long_idle_time_is_cut_out_of_the_axis() {
        let axis = Axis::new(0, 3 * DAY, vec![(3 * DAY - 1000, 3 * DAY), (0, 600), (500, 1000)]);
        let cuts: Vec<_> = axis.cuts().collect();
        assert_eq!((cuts.len(), cuts[0].2), (1, 3 * DAY - 2000));
        let places = [0, 1000, 3 * DAY - 1000, 3 * DAY].map(|at_ms| place(&axis, at_ms));
        assert_eq!(places, [0, 490, 510, 1000]);
        assert_eq!((place(&axis, -5), place(&axis, 4 * DAY)), (0, 1000), "nothing is drawn beside the axis");
    }

    #[test]
    fn short_pauses_stay() {
        let axis = Axis::new(0, 1000, vec![(0, 450), (550, 1000)]);
        assert_eq!(axis.cuts().count(), 0);
        assert_eq!(place(&axis, 500), 500);
    }

    #[test]
    fn the_axis_works_if_nothing_was_executed() {
        let axis = Axis::new(0, 1000, Vec::new());
        assert_eq!((place(&axis, 1000), axis.cuts().count()), (1000, 0));
        assert_eq!(place(&Axis::new(7, 7, vec![(7, 7)]), 7), 0);
    }
}

//! A time axis on which very long idle times are shortened. If they were drawn to scale, an approval after some days
//! would squeeze everything else into a few pixels.
//!
//! Positions are percentages of the width.

use crate::chart::{exact_span, time_step};

/// An idle time is shortened if it is longer than this many times the total busy time, and than `IDLE_MIN_MS`.
const IDLE_TIMES: i64 = 3;
const IDLE_MIN_MS: i64 = 10_000;
/// The width of a shortened time, and of all of them together.
const CUT_WIDTH: f64 = 14.0;
const CUTS_WIDTH: f64 = 42.0;
/// The least distance between two ticks.
const TICK_GAP: f64 = 13.0;

/// A part of the axis with one scale.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Piece {
    pub(super) from_ms: i64,
    pub(super) to_ms: i64,
    pub(super) begin: f64,
    pub(super) end: f64,
    is_cut: bool,
}

/// Maps times to positions.
#[derive(Debug)]
pub(super) struct Axis {
    /// Never empty.
    pub(super) pieces: Vec<Piece>,
}

impl Axis {
    /// Creates an axis. `busy` are the periods in which a step was executed. Without any, the axis is to scale.
    pub(super) fn new(from_ms: i64, to_ms: i64, busy: Vec<(i64, i64)>) -> Self {
        let to_ms = to_ms.max(from_ms + 1);
        let shown = busy.into_iter().filter(|(begin, end)| *begin <= to_ms && *end >= from_ms);
        let busy = merged(shown.map(|(begin, end)| (begin.max(from_ms), end.min(to_ms))).collect(), 0);
        let busy_ms = length(&busy);
        let (mut idle, mut at_ms) = (Vec::new(), from_ms);
        for (begin, end) in busy.into_iter().chain([(to_ms, to_ms)]) {
            if busy_ms > 0 && begin - at_ms > IDLE_MIN_MS.max(busy_ms * IDLE_TIMES) {
                idle.push((at_ms, begin));
            }
            at_ms = at_ms.max(end);
        }
        let cut_width = CUT_WIDTH.min(CUTS_WIDTH / idle.len().max(1) as f64);
        let scale = (100.0 - cut_width * idle.len() as f64) / (to_ms - from_ms - length(&idle)).max(1) as f64;
        let mut pieces = Vec::<Piece>::new();
        let mut add = |to_ms: i64, is_cut: bool| {
            let (from_ms, begin) = pieces.last().map_or((from_ms, 0.0), |last| (last.to_ms, last.end));
            let end = begin + if is_cut { cut_width } else { (to_ms - from_ms) as f64 * scale };
            if to_ms > from_ms {
                pieces.push(Piece { from_ms, to_ms, begin, end, is_cut });
            }
        };
        for (begin, end) in idle {
            add(begin, false);
            add(end, true);
        }
        add(to_ms, false);
        Self { pieces }
    }

    /// The position of a time.
    pub(super) fn place(&self, at_ms: i64) -> f64 {
        let index = self.pieces.partition_point(|piece| piece.to_ms < at_ms);
        let Some(piece) = self.pieces.get(index) else { return 100.0 };
        let part = (at_ms - piece.from_ms) as f64 / (piece.to_ms - piece.from_ms) as f64;
        piece.begin + part.max(0.0) * (piece.end - piece.begin)
    }

    /// The positions of a period. `None` if it is beside the axis.
    pub(super) fn range(&self, from_ms: i64, to_ms: i64) -> Option<(f64, f64)> {
        (from_ms <= self.pieces.last()?.to_ms && to_ms >= self.pieces.first()?.from_ms).then(|| (self.place(from_ms), self.place(to_ms)))
    }

    /// The idle times that are shortened.
    pub(super) fn cuts(&self) -> impl Iterator<Item = &Piece> {
        self.pieces.iter().filter(|piece| piece.is_cut)
    }

    /// Positions of round times since `origin_ms`, with their labels. A label stands to the right of its position.
    pub(super) fn ticks(&self, origin_ms: i64) -> Vec<(f64, String)> {
        let mut ticks = Vec::<(f64, String)>::new();
        for piece in self.pieces.iter().filter(|piece| !piece.is_cut) {
            let step = time_step((TICK_GAP * (piece.to_ms - piece.from_ms) as f64 / (piece.end - piece.begin)).ceil() as i64);
            let first = (piece.from_ms - origin_ms + step - 1) / step;
            for since_ms in (first..).map(|number| number * step).take_while(|since_ms| origin_ms + since_ms <= piece.to_ms) {
                let (place, label) = (self.place(origin_ms + since_ms), exact_span(since_ms));
                let end = |place: f64, label: &str| place + 1.0 + 1.7 * label.len() as f64;
                if end(place, &label) <= piece.end && ticks.last().is_none_or(|(place_before, label)| end(*place_before, label) <= place) {
                    ticks.push((place, label));
                }
            }
        }
        ticks
    }
}

/// Sorts periods, and merges those that are at most `gap` apart.
pub(super) fn merged(mut periods: Vec<(i64, i64)>, gap: i64) -> Vec<(i64, i64)> {
    periods.sort_unstable();
    periods.dedup_by(|next, last| {
        let touches = next.0 <= last.1 + gap;
        if touches {
            last.1 = last.1.max(next.1);
        }
        touches
    });
    periods
}

/// The sum of the lengths of periods.
pub(super) fn length(periods: &[(i64, i64)]) -> i64 {
    periods.iter().map(|(from, to)| to - from).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn place(axis: &Axis, at_ms: i64) -> i64 {
        axis.place(at_ms).round() as i64
    }

    fn labels(axis: &Axis) -> Vec<String> {
        axis.ticks(0).into_iter().map(|(_, label)| label).collect()
    }

    #[test]
    fn a_very_long_idle_time_is_shortened() {
        let axis = Axis::new(0, 3 * DAY, vec![(3 * DAY - 4000, 3 * DAY), (0, 600), (500, 4000)]);
        assert_eq!(axis.cuts().map(|cut| cut.to_ms - cut.from_ms).collect::<Vec<_>>(), [3 * DAY - 8000]);
        assert_eq!([0, 4000, 3 * DAY - 4000, 3 * DAY].map(|at_ms| place(&axis, at_ms)), [0, 43, 57, 100]);
        assert_eq!((place(&axis, -5), place(&axis, 4 * DAY)), (0, 100), "nothing is drawn beside the axis");
        assert_eq!(labels(&axis), ["0", "2s", "2d23h59m56s", "2d23h59m58s"]);
    }

    #[test]
    fn waits_of_a_similar_length_as_the_work_are_to_scale() {
        let axis = Axis::new(0, 100_000, vec![(0, 20_000), (80_000, 100_000)]);
        assert_eq!((axis.cuts().count(), place(&axis, 80_000)), (0, 80));
        assert_eq!(labels(&axis), ["0", "15s", "30s", "45s", "1m", "1m15s", "1m30s"]);
    }

    #[test]
    fn many_idle_times_leave_room_for_the_work() {
        let axis = Axis::new(0, 99 * DAY + 10, (0..100).map(|day| (day * DAY, day * DAY + 10)).collect());
        assert_eq!(axis.cuts().map(|cut| cut.end - cut.begin).sum::<f64>().round(), CUTS_WIDTH);
        assert_eq!(place(&axis, 99 * DAY + 10), 100);
    }

    #[test]
    fn the_axis_works_if_nothing_was_executed() {
        let axis = Axis::new(0, DAY, Vec::new());
        assert_eq!((place(&axis, DAY / 2), axis.cuts().count()), (50, 0));
        assert_eq!(place(&Axis::new(7, 7, vec![(7, 7)]), 7), 0);
    }
}

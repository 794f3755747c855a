//! Turns the events of a run into the bars of its waterfall.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent};
use quorus_spec::text;

use crate::parts::{Tone, step_tone};

/// The tries of a run, from the first to the last. A repair, such as a retry, begins the next try.
#[derive(Debug, Default)]
pub(super) struct Tries {
    pub(super) list: Vec<Try>,
    /// Describes the latest repair. If it reopens the run, it becomes the cause of the next try.
    repair: String,
}

/// One try of a run: from its start or reopening until it ends or needs attention.
#[derive(Debug, Default)]
pub(super) struct Try {
    pub(super) from_ms: i64,
    /// The repair that began this try. Empty for the first one.
    pub(super) cause: String,
    /// The steps in the order in which they began. Steps in loop items have no rows.
    pub(super) rows: Vec<Row>,
    places: BTreeMap<String, usize>,
    /// Begin and end of the finished attempts of steps in loop items.
    in_items: Vec<(i64, i64)>,
    /// The begin of each unfinished attempt of a step in a loop item, by step.
    open_items: BTreeMap<String, i64>,
    last_ms: i64,
}

/// The row of a step in the waterfall: one bar for each attempt or wait.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) step: String,
    pub(super) bars: Vec<Bar>,
}

/// A period in which a step was in one state.
#[derive(Debug, PartialEq)]
pub(super) struct Bar {
    pub(super) from_ms: i64,
    /// `None` if the period has not ended.
    pub(super) to_ms: Option<i64>,
    /// True if an attempt or a child run was executed. False if the step waited, or if only steps inside of it were
    /// executed.
    pub(super) executes: bool,
    pub(super) tone: Tone,
    pub(super) words: String,
}

impl Tries {
    /// Adds the next event of the run's history.
    pub(super) fn add(&mut self, event: &HistoryEvent) {
        let at_ms = event.time.map_or(0, |time| time.seconds * 1000 + i64::from(time.nanos) / 1_000_000);
        match event.r#type() {
            EventType::Repaired => self.repair = text::event(event),
            EventType::RunReopened => {
                if let Some(last) = self.list.last_mut() {
                    last.close_all(last.last_ms);
                }
                let cause = std::mem::take(&mut self.repair);
                self.list.push(Try { from_ms: at_ms, last_ms: at_ms, cause, ..Try::default() });
            }
            _ => {
                if self.list.is_empty() {
                    self.list.push(Try { from_ms: at_ms, last_ms: at_ms, ..Try::default() });
                }
                if let Some(last) = self.list.last_mut() {
                    last.add(event, at_ms);
                }
            }
        }
    }
}

impl Try {
    /// The time of the last event, or `now_ms` if a bar has not ended.
    pub(super) fn end_ms(&self, now_ms: i64) -> i64 {
        let is_open = !self.open_items.is_empty() || self.rows.iter().flat_map(|row| &row.bars).any(|bar| bar.to_ms.is_none());
        if is_open { now_ms.max(self.last_ms) } else { self.last_ms }
    }

    /// The periods in which a step was executed.
    pub(super) fn busy(&self, end_ms: i64) -> Vec<(i64, i64)> {
        let bars = self.rows.iter().flat_map(|row| &row.bars).filter(|bar| bar.executes);
        let of_rows = bars.map(|bar| (bar.from_ms, bar.to_ms.unwrap_or(end_ms)));
        let open_items = self.open_items.values().map(|from_ms| (*from_ms, end_ms));
        of_rows.chain(self.in_items.iter().copied()).chain(open_items).collect()
    }

    fn add(&mut self, event: &HistoryEvent, at_ms: i64) {
        let (step, kind) = (event.step.as_str(), event.r#type());
        if step.contains('[') {
            self.add_of_item(step, kind, at_ms);
            return;
        }
        let waits = |words: &str| Bar { from_ms: at_ms, to_ms: None, executes: false, tone: Tone::Quiet, words: words.to_owned() };
        let works = |words: String| Bar { from_ms: at_ms, to_ms: None, executes: true, tone: Tone::Busy, words };
        match kind {
            EventType::StepQueued => self.open(step, waits("waited for a worker")),
            EventType::StepWaiting => self.open(step, waits("waited for its time")),
            EventType::StepAwaiting => self.open(step, waits("waited for a signal or for people")),
            EventType::ScopeStarted | EventType::ScopeReopened => self.open(step, Bar { tone: Tone::Busy, ..waits("steps inside") }),
            EventType::StepLeased => self.open(step, works(text::event(event))),
            EventType::ChildRequested => self.open(step, works(format!("run {}", event.child_run_id))),
            EventType::AttemptEnded => {
                let tone = match event.outcome.as_str() {
                    "succeeded" => Tone::Good,
                    "abandoned" | "released" | "cancelled" => Tone::Unsure,
                    _ => Tone::Bad,
                };
                self.close(step, at_ms, tone);
            }
            EventType::ScopeRetried => self.close(step, at_ms, Tone::Bad),
            EventType::StepEnded => {
                if !self.places.contains_key(step) {
                    let words = text::event(event);
                    self.open(step, Bar { executes: false, ..works(words) });
                }
                self.close(step, at_ms, step_tone(event.step_status()));
            }
            EventType::RunEnded => self.close_all(at_ms),
            // Other events, such as remarks, can come long after the end of a run. They must not make the axis
            // longer.
            _ => return,
        }
        self.last_ms = at_ms;
    }

    fn add_of_item(&mut self, step: &str, kind: EventType, at_ms: i64) {
        match kind {
            EventType::StepLeased => {
                self.open_items.insert(step.to_owned(), at_ms);
            }
            EventType::AttemptEnded => {
                if let Some(from_ms) = self.open_items.remove(step) {
                    self.in_items.push((from_ms, at_ms));
                }
            }
            _ => return,
        }
        self.last_ms = at_ms;
    }

    fn open(&mut self, step: &str, bar: Bar) {
        let place = *self.places.entry(step.to_owned()).or_insert_with(|| {
            self.rows.push(Row { step: step.to_owned(), bars: Vec::new() });
            self.rows.len() - 1
        });
        let bars = &mut self.rows[place].bars;
        if let Some(before) = bars.last_mut() {
            before.to_ms.get_or_insert(bar.from_ms);
        }
        bars.push(bar);
    }

    fn close(&mut self, step: &str, at_ms: i64, tone: Tone) {
        let Some(place) = self.places.get(step) else { return };
        if let Some(bar) = self.rows[*place].bars.last_mut().filter(|bar| bar.to_ms.is_none()) {
            bar.to_ms = Some(at_ms);
            // The bar of a wait keeps its neutral colour, unless the wait ended with a failure.
            if bar.tone != Tone::Quiet || tone == Tone::Bad {
                bar.tone = tone;
            }
        }
    }

    fn close_all(&mut self, at_ms: i64) {
        for bar in self.rows.iter_mut().flat_map(|row| &mut row.bars) {
            bar.to_ms.get_or_insert(at_ms);
        }
        self.in_items.extend(std::mem::take(&mut self.open_items).into_values().map(|from_ms| (from_ms, at_ms)));
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use quorus_proto::v1::StepStatus;

    use super::*;

    fn event(seconds: i64, kind: EventType, step: &str) -> HistoryEvent {
        HistoryEvent {
            time: Some(Timestamp { seconds, nanos: 0 }),
            r#type: kind.into(),
            step: step.into(),
            outcome: "failed".into(),
            step_status: StepStatus::Succeeded.into(),
            ..HistoryEvent::default()
        }
    }

    #[test]
    fn each_try_has_its_own_bars() {
        let mut tries = Tries::default();
        let repair = HistoryEvent { repair: "retry".into(), reason: "new disk".into(), ..event(900, EventType::Repaired, "") };
        let events = [
            event(1, EventType::RunStarted, ""),
            event(1, EventType::StepQueued, "build"),
            event(3, EventType::StepLeased, "build"),
            event(5, EventType::AttemptEnded, "build"),
            event(5, EventType::RunEnded, ""),
            event(800, EventType::RunAnnotated, ""),
            repair,
            event(900, EventType::RunReopened, ""),
            event(901, EventType::StepLeased, "build"),
        ];
        events.iter().for_each(|event| tries.add(event));
        let [first, second] = tries.list.as_slice() else { panic!("{tries:?}") };
        let bars: Vec<_> = first.rows[0].bars.iter().map(|bar| (bar.from_ms, bar.to_ms, bar.tone)).collect();
        assert_eq!(bars, [(1000, Some(3000), Tone::Quiet), (3000, Some(5000), Tone::Bad)]);
        assert_eq!((first.end_ms(999_000), first.busy(5000)), (5000, vec![(3000, 5000)]), "a remark is no work");
        assert_eq!((second.from_ms, second.cause.as_str()), (900_000, "retry: new disk"));
        assert_eq!((second.rows[0].bars[0].to_ms, second.end_ms(999_000)), (None, 999_000));
    }

    #[test]
    fn steps_in_items_have_no_rows_but_count_as_busy() {
        let mut tries = Tries::default();
        let events = [
            event(1, EventType::ScopeStarted, "hosts"),
            event(2, EventType::StepLeased, "hosts[0].drain"),
            event(4, EventType::AttemptEnded, "hosts[0].drain"),
            event(4, EventType::StepEnded, "hosts"),
            event(4, EventType::StepEnded, "summary"),
        ];
        events.iter().for_each(|event| tries.add(event));
        let steps: Vec<_> = tries.list[0].rows.iter().map(|row| (row.step.as_str(), row.bars[0].to_ms)).collect();
        assert_eq!(steps, [("hosts", Some(4000)), ("summary", Some(4000))]);
        assert_eq!(tries.list[0].busy(4000), [(2000, 4000)]);
    }
}

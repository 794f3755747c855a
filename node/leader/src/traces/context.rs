//! The trace that a run belongs to, and the ids of its spans.
//!
//! Invariant: the ids are computed from the run alone, so every leader computes the same ones.

use quorus_engine::{RunInfo, RunUid, StepId};
use sha2::{Digest, Sha256};

/// Version 0 of a `traceparent`, the only one so far. See the W3C recommendation "Trace Context".
const VERSION: u128 = 0;
/// The W3C specification forbids this version of `traceparent`.
const NO_VERSION: u128 = 0xff;
/// The flag that says that the caller records the trace.
const SAMPLED: u8 = 1;
/// The number of bits at the end of a trace id that are random, according to the recommendation.
const RANDOM_BITS: u32 = 56;
/// The unit of [`Sampling`].
const MILLION: u128 = 1_000_000;

/// The content of a `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TraceContext {
    trace: u128,
    span: u64,
    flags: u8,
}

impl TraceContext {
    /// Parses a `traceparent`. Returns `None` if it is empty or malformed.
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.trim().split('-');
        let version = number(fields.next()?, 2)?;
        let (trace, span, flags) = (number(fields.next()?, 32)?, number(fields.next()?, 16)?, number(fields.next()?, 2)?);
        // Later versions may have more fields.
        if version == NO_VERSION || (version == VERSION && fields.next().is_some()) || trace == 0 || span == 0 {
            return None;
        }
        Some(Self { trace, span: u64::try_from(span).ok()?, flags: u8::try_from(flags).ok()? })
    }

    fn to_text(self) -> String {
        let Self { trace, span, flags } = self;
        format!("{VERSION:02x}-{trace:032x}-{span:016x}-{flags:02x}")
    }
}

/// Parses a field that must have exactly `digits` hexadecimal digits in lower case.
fn number(field: &str, digits: usize) -> Option<u128> {
    let is_number = field.len() == digits && field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if is_number { u128::from_str_radix(field, 16).ok() } else { None }
}

/// The id of a run's trace, for log lines. `traceparent` can be that of the run or of one of its attempts.
pub fn trace_id(traceparent: &str, uid: RunUid) -> String {
    let trace = TraceContext::parse(traceparent).map_or(uid.0, |context| context.trace);
    format!("{trace:032x}")
}

/// How many of a million traces are sent. If the caller of a run sent a trace context, its flag decides instead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sampling(pub(super) u32);

impl Sampling {
    fn takes(self, trace: u128) -> bool {
        let random = trace & ((1 << RANDOM_BITS) - 1);
        (random * MILLION) >> RANDOM_BITS < u128::from(self.0)
    }
}

/// The subject of a span. The span id is computed from it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject<'a> {
    /// The span for the start of the run.
    Start,
    /// The run from its start to its end. The number is the generation of the run, because a repaired run ends
    /// several times.
    Run(u32),
    /// An attempt of a step, or the child run that it starts.
    Attempt(&'a StepId, u32),
    /// A generation of a step that waited and had no attempt.
    Wait(&'a StepId, u32),
    /// The violation of a policy. The number is that of the events before it.
    Violation(u32),
}

/// The trace of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunTrace {
    uid: RunUid,
    /// The id of the trace: that of the caller, or the uid of the run.
    pub(super) id: u128,
    /// The caller's span, if the caller has a trace.
    pub(super) caller: Option<u64>,
    pub(super) flags: u8,
}

impl RunTrace {
    pub(super) fn of(info: &RunInfo, sampling: Sampling) -> Self {
        match TraceContext::parse(&info.traceparent) {
            Some(TraceContext { trace, span, flags }) => Self { uid: info.uid, id: trace, caller: Some(span), flags },
            None => {
                let id = info.uid.0;
                Self { uid: info.uid, id, caller: None, flags: if sampling.takes(id) { SAMPLED } else { 0 } }
            }
        }
    }

    /// True if the spans of the run are sent. The caller's flag decides that, or sampling if the caller sent none.
    pub(super) fn is_sampled(&self) -> bool {
        self.flags & SAMPLED != 0
    }

    /// The id of the span for this part of the run.
    pub(super) fn span(&self, of: Subject<'_>) -> u64 {
        let (kind, number, step): (u8, u32, &str) = match of {
            Subject::Start => (0, 0, ""),
            Subject::Run(generation) => (1, generation, ""),
            Subject::Attempt(step, attempt) => (2, attempt, step.as_str()),
            Subject::Wait(step, generation) => (3, generation, step.as_str()),
            Subject::Violation(events) => (4, events, ""),
        };
        let mut hash = Sha256::new();
        hash.update(self.uid.to_bytes());
        hash.update([kind]);
        hash.update(number.to_be_bytes());
        hash.update(step);
        let mut id = [0; 8];
        id.copy_from_slice(&hash.finalize()[..8]);
        // The id 0 is not valid.
        u64::from_be_bytes(id).max(1)
    }

    /// The `traceparent` that an attempt passes on. Its parent id is the span of the attempt.
    pub(super) fn traceparent(&self, step: &StepId, attempt: u32) -> String {
        TraceContext { trace: self.id, span: self.span(Subject::Attempt(step, attempt)), flags: self.flags }.to_text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn run(uid: u128, traceparent: &str) -> RunInfo {
        RunInfo { uid: RunUid(uid), traceparent: traceparent.to_owned(), ..RunInfo::default() }
    }

    #[test]
    fn a_trace_context_is_read_as_the_standard_says() {
        let context = TraceContext::parse(CALLER).unwrap();
        assert_eq!(context.to_text(), CALLER);
        let later = "01-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more";
        assert_eq!(TraceContext::parse(later), Some(context));
        for wrong in [
            "",
            "t",
            "00-aa-bb-01",
            CALLER.to_ascii_uppercase().as_str(),
            CALLER.replace("00-", "ff-").as_str(),
            format!("{CALLER}-more").as_str(),
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert_eq!(TraceContext::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_run_is_in_the_trace_of_its_caller_or_begins_one() {
        assert_eq!(trace_id(CALLER, RunUid(7)), "0af7651916cd43dd8448eb211c80319c");
        assert_eq!(trace_id("", RunUid(7)), RunUid(7).to_string());
        let all = Sampling(1_000_000);
        let (own, called) = (RunTrace::of(&run(7, ""), all), RunTrace::of(&run(7, CALLER), all));
        assert_eq!((own.id, own.caller, called.caller), (7, None, Some(0xb7ad_6b71_6920_3331)));
        let step = StepId::from("build");
        let given = TraceContext::parse(&called.traceparent(&step, 2)).unwrap();
        assert_eq!((given.trace, given.span, given.flags), (called.id, own.span(Subject::Attempt(&step, 2)), 1));
        let others = [Subject::Start, Subject::Run(2), Subject::Attempt(&step, 1), Subject::Wait(&step, 2)];
        assert!(others.iter().all(|other| called.span(*other) != given.span));
    }

    #[test]
    fn a_share_of_the_traces_is_sent_unless_the_caller_has_decided() {
        // The multiplier spreads the uids over all values.
        let uids = (1..=10_000_u128).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
        let sent = |sampling| uids.clone().filter(|uid| RunTrace::of(&run(*uid, ""), Sampling(sampling)).is_sampled()).count();
        assert_eq!((sent(0), sent(1_000_000)), (0, 10_000));
        assert!((900..1_100).contains(&sent(100_000)), "{}", sent(100_000));
        assert!(RunTrace::of(&run(1, CALLER), Sampling(0)).is_sampled());
        assert!(!RunTrace::of(&run(1, &CALLER.replace("-01", "-00")), Sampling(1_000_000)).is_sampled());
    }
}

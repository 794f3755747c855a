//! Approvals and signals.

use super::*;

pub(super) fn approval() -> impl Strategy<Value = Approval> {
    (principal(), any::<bool>(), text(), time(), any::<[u8; 32]>(), option::of(payload()))
        .prop_map(|(principal, approve, reason, time, digest, values)| Approval { principal, approve, reason, time, digest, values })
        .boxed()
}

pub(crate) fn signal_state() -> impl Strategy<Value = SignalState> {
    (text(), option::of(payload()), principal(), time(), option::of(step_id()), any::<bool>()).prop_map(
        |(id, payload, principal, received_at, consumed_by, with_start)| SignalState {
            id,
            payload,
            principal,
            received_at,
            consumed_by,
            with_start,
        },
    )
}

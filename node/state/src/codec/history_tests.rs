//! Every event that can be stored can be shown to clients.

use proptest::prelude::*;
use quorus_engine::{EventKind, StepId};
use quorus_node_request::wire::history_event;
use quorus_proto::v1::EventType;

use super::arbitrary;

proptest! {
    #[test]
    fn every_event_has_a_type_and_names_its_step(event in arbitrary::event()) {
        let wire = history_event::event(7, &event);
        prop_assert_ne!(wire.r#type(), EventType::Unspecified);
        // A violation names a step that it does not change.
        let step = if let EventKind::PolicyViolated { step, .. } = &event.kind { step.as_ref() } else { event.step() };
        prop_assert_eq!(wire.step, step.map(StepId::to_string).unwrap_or_default());
        prop_assert_eq!(wire.sequence, 7);
    }
}

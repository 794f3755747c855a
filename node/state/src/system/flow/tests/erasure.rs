//! Tests that group 0 keeps no keys which it no longer needs.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::*;
use crate::{store::reader::Reader, system::ClusterInfo};

fn in_format(format: Format) -> Group {
    let mut group = Group::new();
    group.apply_records(&[SystemCommand::RegisterCluster(ClusterInfo { format, ..ClusterInfo::default() })]);
    group
}

fn stores(group: &Group, text: &str) -> bool {
    let mut found = false;
    let visit = |key: &[u8], value: &[u8]| {
        found |= [key, value].concat().windows(text.len()).any(|window| window == text.as_bytes());
        Ok(ControlFlow::Continue(()))
    };
    group.disk.view().visit(&(Bytes::from_static(&[0; 4]), Bytes::from_static(&[0, 0, 0, 1])), visit).unwrap();
    found
}

#[test]
fn ended_claims_have_no_key_from_format_6_on() {
    for format in [Format::V5, Format::V6] {
        let mut group = in_format(format);
        let ask = |uid: u128| begin("hunter2", 1, uid, 5, SlotConflict::Reject);
        // Run 2 is refused at the end of the pause, and run 3 at once.
        for command in [ask(1), pause_workflow("deploy", true), ask(2), pause_workflow("deploy", false), ask(3), release(1, 0)] {
            group.apply(command);
        }
        assert_eq!(stores(&group, "hunter2"), format == Format::V5);
        group.apply_records(&[SystemCommand::ActivateFormat(Format::V6)]);
        assert!(!stores(&group, "hunter2"));
        let late = [1, 2, 3].map(|uid| group.slot(ask(uid)).status);
        assert_eq!(late, [SlotStatus::Released, SlotStatus::Refused, SlotStatus::Refused]);
    }
}

#[test]
fn a_report_without_totals_deletes_expired_meters() {
    let mut group = in_format(Format::V6);
    let old: Vec<_> = (0..20).map(|number| (meter(5_000, &format!("expired-{number}")), 1.0)).collect();
    group.apply_all(&[totals(1, &old), totals(1, &[(meter(900_000_000, "current"), 1.0)])]);
    assert!(stores(&group, "expired"));
    group.time = Timestamp(800_000_000);
    group.apply(totals(0, &[]));
    assert!(!stores(&group, "expired") && stores(&group, "current"));
}

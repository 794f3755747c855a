//! I28: no process and no background task ends unplanned, and nothing panics.
//!
//! Each end in [`Ends`](crate::record::Ends) has a cause for which the manual lets a node stop itself.
//!
//! Sources: exit statuses and logs. Limits: the test runner names the cause, because only it knows what it did to a node.

use crate::{
    findings::{Findings, Invariant},
    joined::Joined,
    record::EndCause,
    testimony::signed,
    verdict::{Counterexample, Testimony},
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I28", title: "no process or background task ends unplanned", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let ends = &joined.evidence.ends;
    ends.watched.iter().for_each(|_| findings.look());
    for end in &ends.seen {
        match end.cause {
            Some(EndCause::Asked) => findings.look(),
            Some(EndCause::Disk) => findings.excused("the node's disk was full, broken or damaged"),
            Some(EndCause::Removed) => findings.excused("the node was removed"),
            Some(EndCause::Refused) => findings.excused("the node had to refuse its data or address"),
            None => findings.expect(false, || {
                let at_us = signed(end.at_us);
                Counterexample::new("", format!("{} or a part of it ended unplanned: {}", end.who, end.how))
                    .with([Testimony { at_us, who: end.who.clone(), said: "the end is noticed".to_owned() }])
                    .with(joined.faults_between(at_us, at_us))
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        record::{End, EndCause},
        testing::{Scene, assert_only, result},
        verdict::Verdict,
    };

    #[test]
    fn each_end_needs_a_cause_of_its_own() {
        let mut evidence = Scene::new().evidence();
        assert_eq!(result(&evidence, "I28").verdict, Verdict::NotApplicable, "nothing was watched");
        let end = |cause| End { who: "node-1".to_owned(), at_us: 5, how: "exit status: 1".to_owned(), cause };
        evidence.ends.watched.insert("node-1".to_owned());
        evidence.ends.seen.push(end(Some(EndCause::Disk)));
        let judged = result(&evidence, "I28");
        assert_eq!((judged.verdict, judged.checked, judged.excused_count()), (Verdict::Valid, 1, 1));
        evidence.ends.seen.push(end(None));
        assert_only(&evidence, &["I28"]);
    }
}

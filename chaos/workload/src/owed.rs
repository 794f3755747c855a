//! Requests that must be sent again because their outcome is not known. Without its signal a run
//! would wait for hours, and without its resume for ever. They are repeated until they are
//! acknowledged or the run is over.

use quorus_check::record::Ending;

use super::{runs::Act, wire::is_undecided};

/// The requests to send again. A signal keeps its id, so that the run receives it once.
#[derive(Debug, Default)]
pub struct Owed(Vec<Act>);

impl Owed {
    /// Records the outcome of a request, and keeps the request if it must be sent again.
    pub fn note(&mut self, act: &Act, ended: &Result<(), Ending>) {
        let again = match (act, ended) {
            // A refused signal is sent again, too: the start of the run may still have been in
            // progress.
            (Act::Signal { .. }, ended) => ended.is_err(),
            // A resume is refused if the run is not paused, and then need not be repeated.
            (Act::Resume, Err(ending)) => is_undecided(ending),
            _ => false,
        };
        if again {
            self.0.push(act.clone());
        }
    }

    /// Takes all requests out. The caller sends them and records their outcomes with
    /// [`Owed::note`].
    pub fn take(&mut self) -> Vec<Act> {
        std::mem::take(&mut self.0)
    }

    /// True if a resume must be sent again.
    pub fn has_resume(&self) -> bool {
        self.0.contains(&Act::Resume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_run_would_wait_for_is_owed_until_it_is_acknowledged() {
        let signal = Act::Signal { name: "go".to_owned(), id: "s-1".to_owned() };
        let unknown = || Err(Ending::Info { what: "no answer in time".to_owned() });
        let refused = || Err(Ending::Fail { reason: "RUN_NOT_FOUND".to_owned() });
        let mut owed = Owed::default();
        for (act, ended) in [
            (&signal, unknown()),
            (&signal, refused()),
            (&signal, Ok(())),
            (&Act::Resume, unknown()),
            (&Act::Resume, refused()),
            (&Act::Cancel, unknown()),
            (&Act::Pause, unknown()),
        ] {
            owed.note(act, &ended);
        }
        assert!(owed.has_resume());
        assert_eq!(owed.take(), [signal.clone(), signal, Act::Resume]);
        assert!(!owed.has_resume() && owed.take().is_empty());
    }
}

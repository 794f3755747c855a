//! Stops a computation whose result is no longer wanted (ADR 0133).
//!
//! Invariant: a stopped computation has no result. It unwinds, so no caller can take the stop for a mistake in a definition.

use std::{
    cell::RefCell,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

type Condition = Box<dyn Fn() -> bool>;

thread_local! {
    static MUST_STOP: RefCell<Option<Condition>> = const { RefCell::new(None) };
}

struct Stopped;

/// Runs `work`. `None` if `must_stop` was true at a [`stop_point`]. Of nested calls, only the innermost condition is asked.
pub fn stoppable<T>(must_stop: impl Fn() -> bool + 'static, work: impl FnOnce() -> T) -> Option<T> {
    let outer = MUST_STOP.replace(Some(Box::new(must_stop)));
    let ended = catch_unwind(AssertUnwindSafe(work));
    MUST_STOP.set(outer);
    match ended {
        Ok(result) => Some(result),
        Err(cause) if cause.is::<Stopped>() => None,
        Err(cause) => resume_unwind(cause),
    }
}

/// Stands before each expression and each schema. It has no effect outside of [`stoppable`].
/// Don't reach it while you initialise a `LazyLock` or hold a lock of `std`: unwinding poisons them.
pub fn stop_point() {
    if MUST_STOP.with_borrow(|condition| condition.as_ref().is_some_and(|must_stop| must_stop())) {
        resume_unwind(Box::new(Stopped));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Formula;

    #[test]
    fn compiling_and_evaluating_can_be_stopped() {
        assert!(stoppable(|| true, || Formula::compile("1 < 2", &[]).is_ok()).is_none());
        let formula = Formula::compile("1 < 2", &[]).unwrap();
        assert_eq!(stoppable(|| true, || formula.holds(&[]).unwrap()), None);
        assert_eq!(stoppable(|| false, || formula.holds(&[]).unwrap()), Some(true));
    }
}

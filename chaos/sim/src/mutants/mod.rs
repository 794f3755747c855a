//! `quorus-chaos mutants`: plants one bug after another in simulated clusters, and shows which
//! invariant caught it.
//!
//! A check that can't fail proves nothing. So for each mutant, seeds are simulated until an
//! invariant is violated. If a mutant survives all of its seeds, the command fails. The same seeds
//! must hold without a mutant, or a catch would not prove anything.
//!
//! The bugs are not in the sources of the product. `make mutants` plants them in a copy, and builds
//! the program `quorus-planted` from it. See the crate [`quorus_mutants`].
//!
//! The simulations run in other processes of this program, because a process has one mutant for its
//! whole life. The environment variable `QUORUS_MUTANT` selects it.

mod outcome;
mod recorded;
mod run;

pub use outcome::{Caught, Outcome};
pub use run::{Args, run};

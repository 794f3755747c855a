//! Replaces the random numbers and the clocks of a simulation's thread by seeded ones.
//!
//! Programs use random numbers in many places that have no interface for replacing them: keys of
//! hash maps, identifiers, jitter of clients, the order in which tokio wakes tasks. All of these
//! come from `getrandom`, and all times from `clock_gettime`. Both are functions of the C library,
//! and a program that defines functions with these names replaces them. On a thread that simulates,
//! the functions here answer from the seed and from simulated time. On any other thread, and before
//! [`own_thread`], they call the kernel, as the C library does.
//!
//! Invariant: one simulation per process, on a new thread, so that no counter of the process or of
//! the thread has been used before.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use quorus_chaos_base::random::{Rng, mix};

/// Start of simulated time, in seconds since 1970: 2026-01-01.
pub(crate) const WALL_AT_ZERO_S: u64 = 1_767_225_600;
/// The monotonic clock at the start of a simulation. Not 0, because programs subtract durations
/// from it.
const MONOTONIC_AT_ZERO_S: u64 = 1_000_000;

thread_local! {
    static CHANCE: RefCell<Option<Rng>> = const { RefCell::new(None) };
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Makes the random numbers and the clocks of this thread simulated from here on.
pub(crate) fn own_thread(seed: u64) {
    CHANCE.set(Some(Rng::new(mix(seed ^ 0x5eed))));
    ELAPSED.set(Duration::ZERO);
}

/// Makes the keys, signatures and handshakes of this thread follow from its seed, too. The thread must not have used any yet.
pub(crate) fn own_cryptography() {
    #[cfg(target_os = "linux")]
    instead_of_hardware::install();
}

/// Sets how much simulated time has passed on this thread.
pub(crate) fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

/// How much simulated time has passed on this thread, as of the last simulation step.
pub(crate) fn elapsed() -> Duration {
    ELAPSED.get()
}

/// True on a thread that simulates.
fn is_simulated() -> bool {
    CHANCE.with_borrow(Option::is_some)
}

/// Draws eight random bytes. Only meaningful on a thread that simulates.
fn draw() -> u64 {
    CHANCE.with_borrow_mut(|chance| chance.get_or_insert_with(|| Rng::new(0)).draw())
}

/// Draws a 128-bit random number, for identifiers.
pub(crate) fn unique() -> u128 {
    u128::from(draw()) << 64 | u128::from(draw())
}

/// The time on the given clock. None on threads that do not simulate, and for clocks that measure
/// something else, such as CPU time.
fn simulated(clock: libc::clockid_t) -> Option<Duration> {
    if !is_simulated() {
        return None;
    }
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(Duration::from_secs(WALL_AT_ZERO_S) + ELAPSED.get()),
        libc::CLOCK_MONOTONIC | libc::CLOCK_MONOTONIC_COARSE | libc::CLOCK_MONOTONIC_RAW | libc::CLOCK_BOOTTIME => {
            Some(Duration::from_secs(MONOTONIC_AT_ZERO_S) + ELAPSED.get())
        }
        _ => None,
    }
}

#[cfg(target_os = "linux")]
mod instead_of_libc {
    #![expect(unsafe_code, reason = "the functions of the C library that are replaced are unsafe, and so is replacing them")]

    use std::ffi::{c_int, c_uint, c_void};

    /// Replaces `getrandom` of the C library.
    ///
    /// # Safety
    ///
    /// As for the C library's function: `buffer` has room for `length` bytes.
    // SAFETY: the signature is the C library's.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
        if !super::is_simulated() {
            // SAFETY: the arguments are the caller's, for the same contract.
            return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
        }
        // Libraries call this once per process with length 0, to test whether it works. Such a call
        // must not consume a random number.
        let mut eight = 0;
        for at in 0..length {
            if at % 8 == 0 {
                eight = super::draw();
            }
            // SAFETY: `at` is below `length`, and the caller promises room for `length` bytes.
            unsafe { buffer.cast::<u8>().add(at).write(eight.to_le_bytes()[at % 8]) };
        }
        isize::try_from(length).unwrap_or(isize::MAX)
    }

    /// Replaces `clock_gettime` of the C library.
    ///
    /// # Safety
    ///
    /// As for the C library's function: `time` can be written.
    // SAFETY: the signature is the C library's.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
        let Some(now) = super::simulated(clock) else {
            // SAFETY: the arguments are the caller's, for the same contract.
            return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
        };
        let now = libc::timespec { tv_sec: now.as_secs() as libc::time_t, tv_nsec: now.subsec_nanos().into() };
        // SAFETY: the caller promises that `time` can be written.
        unsafe { time.write(now) };
        0
    }
}

/// aws-lc seeds its generator from the processor and by system calls. This module makes it ask `getrandom` instead.
#[cfg(target_os = "linux")]
mod instead_of_hardware {
    #![expect(unsafe_code, reason = "aws-lc has no safe interface for its source of entropy")]

    use std::ffi::{c_int, c_void};

    /// `CTR_DRBG_ENTROPY_LEN` of aws-lc.
    const SEED_BYTES: usize = 48;

    type Fill = unsafe extern "C" fn(*const c_void, *mut u8) -> c_int;

    /// `entropy_source_methods` in `crypto/fipsmodule/rand/entropy/internal.h` of aws-lc.
    #[repr(C)]
    struct Methods {
        initialize: extern "C" fn(*mut c_void) -> c_int,
        zeroize_thread: extern "C" fn(*mut c_void),
        free_thread: extern "C" fn(*mut c_void),
        get_seed: Fill,
        get_extra_entropy: Option<Fill>,
        get_prediction_resistance: Option<Fill>,
        id: c_int,
    }

    static METHODS: Methods = Methods {
        initialize: succeed,
        zeroize_thread: keep,
        free_thread: keep,
        get_seed,
        get_extra_entropy: None,
        get_prediction_resistance: None,
        id: 0,
    };

    unsafe extern "C" {
        // The name has the version of `aws-lc-sys`. Before you change it, compare `Methods` with the header of the new one.
        #[link_name = "aws_lc_0_48_0_override_entropy_source_method_FOR_TESTING"]
        fn override_entropy_source(methods: *const Methods);
    }

    pub(crate) fn install() {
        // SAFETY: the methods have the layout that this version expects, and live for ever.
        unsafe { override_entropy_source(&raw const METHODS) }
    }

    extern "C" fn succeed(_: *mut c_void) -> c_int {
        1
    }

    extern "C" fn keep(_: *mut c_void) {}

    /// # Safety
    ///
    /// `seed` has room for [`SEED_BYTES`].
    unsafe extern "C" fn get_seed(_: *const c_void, seed: *mut u8) -> c_int {
        // SAFETY: the caller promises the room.
        let written = unsafe { libc::getrandom(seed.cast(), SEED_BYTES, 0) };
        c_int::from(usize::try_from(written) == Ok(SEED_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::hash_map::RandomState,
        hash::BuildHasher,
        time::{Instant, SystemTime},
    };

    use quorus_node_base::clock::{Clock, SystemClock};

    use super::*;

    fn chances(seed: Option<u64>) -> (u64, u128, SystemTime) {
        let thread = std::thread::spawn(move || {
            if let Some(seed) = seed {
                own_thread(seed);
            }
            (RandomState::new().hash_one(1), SystemClock.unique(), SystemTime::now())
        });
        thread.join().unwrap()
    }

    #[test]
    fn keys_of_maps_and_random_bytes_follow_from_the_seed_on_a_thread_that_simulates_and_only_there() {
        assert_eq!(chances(Some(3)), chances(Some(3)));
        assert_ne!(chances(Some(3)).0, chances(Some(4)).0);
        assert_ne!(chances(None).0, chances(None).0);
    }

    #[test]
    fn time_stands_still_until_the_simulation_moves_it() {
        let thread = std::thread::spawn(|| {
            own_thread(1);
            let began = Instant::now();
            assert_eq!(began.elapsed(), Duration::ZERO);
            set_elapsed(Duration::from_millis(1500));
            (began.elapsed(), SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap())
        });
        assert_eq!(thread.join().unwrap(), (Duration::from_millis(1500), Duration::from_millis(WALL_AT_ZERO_S * 1000 + 1500)));
        assert!(SystemTime::now() > SystemTime::UNIX_EPOCH + Duration::from_secs(WALL_AT_ZERO_S));
    }
}

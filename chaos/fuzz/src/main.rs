//! The program that `scripts/fuzz.sh` builds: all targets, driven by libFuzzer.
//!
//! The command line belongs to libFuzzer. So `QUORUS_FUZZ` names the target. With `QUORUS_FUZZ_PREPARE=FOLDER`, the program
//! only writes the seeds and dictionaries of all targets, and prints their names.

#![no_main]

use std::{env, path::Path, process, ptr, sync::LazyLock};

use quorus_fuzz::{TARGETS, Target};

/// Size of the stack for signal handlers, in bytes.
const SIGNAL_STACK_BYTES: usize = 1 << 20;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("QUORUS_FUZZ").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| fail("QUORUS_FUZZ names no target; `make fuzz` sets it"))
});

libfuzzer_sys::fuzz_target!(init: start(), |input: &[u8]| {
    (TARGET.check)(input);
});

#[expect(clippy::print_stdout, reason = "the script reads the names")]
fn start() {
    if let Some(folder) = env::var_os("QUORUS_FUZZ_PREPARE") {
        for target in &TARGETS {
            let folder = Path::new(&folder).join(target.name);
            target.prepare(&folder).unwrap_or_else(|error| fail(&format!("{} can't be written: {error}", folder.display())));
            println!("{}", target.name);
        }
        process::exit(0);
    }
    LazyLock::force(&TARGET);
    notice_stack_overflows();
}

/// Lets libFuzzer's handler of SIGSEGV run on a stack of its own. Otherwise an overflow of the stack would end the process
/// before the input is saved. libFuzzer keeps the flag when it installs the handler.
#[expect(unsafe_code, reason = "the standard library can't set a stack for signals")]
fn notice_stack_overflows() {
    let memory = vec![0_u8; SIGNAL_STACK_BYTES].leak();
    let stack = libc::stack_t { ss_sp: memory.as_mut_ptr().cast(), ss_flags: 0, ss_size: memory.len() };
    // SAFETY: the memory is never freed, and nothing else uses it. A `sigaction` of zeros is the default action.
    let results = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_flags = libc::SA_ONSTACK;
        [libc::sigaltstack(&stack, ptr::null_mut()), libc::sigaction(libc::SIGSEGV, &action, ptr::null_mut())]
    };
    if results != [0, 0] {
        fail("the stack for signal handlers can't be set");
    }
}

fn fail(why: &str) -> ! {
    eprintln!("quorus-fuzz: {why}");
    process::exit(2)
}

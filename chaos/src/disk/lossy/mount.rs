//! Mounts a simulated disk, and serves it until an order or a signal ends the process.
//!
//! **Invariant:** no mount is left behind. The process unmounts the disk when it quits, on SIGTERM
//! and on SIGINT. If it is killed, a small watchdog process (`disk janitor`) notices that its pipe
//! closes, and unmounts the disk. Mounting also removes a dead mount at the same place first.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    os::unix::{
        net::{UnixListener, UnixStream},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc,
        mpsc::{Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use fuser::{BackgroundSession, Config, MountOption};
use parking_lot::Mutex;
use quorus_chaos_base::{process::pid_of, random::Rng};
use rustix::{
    io::Errno,
    process::{Signal, geteuid, kill_process},
};

use super::{
    control::{Answer, Order},
    kernel::Kernel,
    volume::Volume,
};
use crate::disk::mounts::{detach, mounted_at};

/// How long a killed process may take to disappear.
const DEATH_PATIENCE: Duration = Duration::from_secs(20);

/// Why this machine can't mount a simulated disk; None if it can. Tests that need such a disk are
/// skipped with this reason.
pub fn unavailable() -> Option<String> {
    if let Err(error) = fs::File::options().read(true).write(true).open("/dev/fuse") {
        return Some(format!("/dev/fuse can't be opened ({error}); load the module fuse and run as root"));
    }
    (!geteuid().is_root()).then(|| "mounting needs root".to_owned())
}

/// A mounted disk. Dropping it unmounts the disk.
pub struct Mounted {
    volume: Arc<Mutex<Volume>>,
    session: Option<BackgroundSession>,
    at: PathBuf,
}

impl Mounted {
    /// Mounts the disk whose content is in `backing` at the folder `at`. Both folders are created
    /// if necessary.
    pub fn new(backing: &Path, at: &Path) -> anyhow::Result<Self> {
        if let Some(reason) = unavailable() {
            bail!("can't mount: {reason}");
        }
        // File operations on a dead mount fail, so it is removed before the folder is created.
        detach(at).with_context(|| format!("removing the dead mount at {}", at.display()))?;
        fs::create_dir_all(at).with_context(|| format!("making {}", at.display()))?;
        let volume = Volume::open(backing).with_context(|| format!("opening the backing folder {}", backing.display()))?;
        let volume = Arc::new(Mutex::new(volume));
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("quorus-lossy".to_owned()), MountOption::DefaultPermissions, MountOption::NoAtime];
        let session =
            fuser::spawn_mount(Kernel::new(volume.clone()), at, &config).with_context(|| format!("mounting at {}", at.display()))?;
        Ok(Self { volume, session: Some(session), at: at.to_owned() })
    }

    /// Carries out an order. [`Order::Quit`] only returns the state; the caller ends the process.
    pub fn follow(&self, order: &Order) -> Answer {
        let lost = match order {
            Order::PowerLoss { keep, torn, seed, kill } => {
                self.volume.lock().power_off();
                let died = kill.as_ref().map_or(Ok(()), |pid| kill_and_wait(*pid));
                let mut volume = self.volume.lock();
                let lost = died.and_then(|()| Ok(volume.lose_power(*keep, *torn, &mut Rng::new(*seed))?));
                if kill.is_some() && lost.is_ok() {
                    volume.power_on();
                }
                lost
            }
            Order::PowerOffAt(point) => {
                self.volume.lock().off_at = Some(point.clone());
                Ok(Default::default())
            }
            Order::PowerOn => {
                self.volume.lock().power_on();
                Ok(Default::default())
            }
            Order::Faults(faults) => {
                self.volume.lock().faults = *faults;
                Ok(Default::default())
            }
            Order::Show | Order::Quit => Ok(Default::default()),
        };
        let volume = self.volume.lock();
        let answer = Answer { used: volume.used(), faults: volume.faults, is_off: volume.off, ..Answer::default() };
        match lost {
            Ok(lost) => Answer { files_lost: lost.files, changes_lost: lost.changes, names_lost: lost.names, ..answer },
            Err(error) => Answer { error: format!("{error:#}"), ..answer },
        }
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // The mount is detached first, because a process with open files on the disk would block
        // the end of the session.
        let _ = detach(&self.at);
        drop(self.session.take());
    }
}

fn kill_and_wait(pid: u32) -> anyhow::Result<()> {
    let process = pid_of(pid).filter(|process| !process.is_init()).with_context(|| format!("{pid} is not a process"))?;
    match kill_process(process, Signal::KILL) {
        // The process may have ended by itself because of the disk's fault.
        Ok(()) | Err(Errno::SRCH) => {}
        Err(error) => return Err(error).with_context(|| format!("killing process {pid}")),
    }
    let deadline = Instant::now() + DEATH_PATIENCE;
    while alive(pid) {
        if Instant::now() > deadline {
            bail!("process {pid} is still there {} s after it was killed", DEATH_PATIENCE.as_secs());
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// True if the process exists. A zombie counts as gone if it has no threads left, since it can't
/// write any more.
fn alive(pid: u32) -> bool {
    let Ok(stat) = fs::read_to_string(format!("/proc/{pid}/stat")) else { return false };
    let leader_dead = stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['Z', 'X']));
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    !leader_dead || threads > 1
}

/// Mounts the disk, serves orders at `socket`, and unmounts the disk after an order to quit or a
/// signal.
pub fn serve(backing: &Path, at: &Path, socket: &Path) -> anyhow::Result<()> {
    // The watchdog starts before the mount exists, so that no mount can be left behind.
    let _watchdog = UnmountWatchdog::start(at)?;
    let mounted = Arc::new(Mounted::new(backing, at)?);
    // An earlier process may have left its socket behind.
    let _ = fs::remove_file(socket);
    let listener = UnixListener::bind(socket).with_context(|| format!("listening at {}", socket.display()))?;
    let (quit, quits) = channel();
    ask_for_signals(quit.clone())?;
    let serving = mounted.clone();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (serving, quit) = (serving.clone(), quit.clone());
            thread::spawn(move || talk(&serving, stream, &quit));
        }
    });
    anstream::println!("mounted at {}", at.display());
    // Waits until an order or a signal asks to quit. This process holds a sender itself, so
    // receiving can't fail.
    let _ = quits.recv();
    let _ = fs::remove_file(socket);
    // Threads that serve connections may still hold the disk, so it is not dropped here. Detaching
    // the mount is enough.
    detach(at)?;
    Ok(())
}

fn talk(mounted: &Mounted, stream: UnixStream, quit: &Sender<()>) {
    let Ok(mut writing) = stream.try_clone() else { return };
    for line in BufReader::new(stream).lines() {
        let Ok(line) = line else { return };
        let order = serde_json::from_str::<Order>(&line);
        let answer = match &order {
            Ok(order) => mounted.follow(order),
            Err(error) => Answer { error: format!("not an order: {error}"), ..Answer::default() },
        };
        let text = serde_json::to_string(&answer).unwrap_or_default();
        if writing.write_all(format!("{text}\n").as_bytes()).is_err() {
            return;
        }
        if matches!(order, Ok(Order::Quit)) {
            let _ = quit.send(());
        }
    }
}

/// Makes SIGTERM and SIGINT end the process in order.
fn ask_for_signals(quit: Sender<()>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut terms = {
        let _inside = runtime.enter();
        use tokio::signal::unix::{SignalKind, signal};
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = terms.0.recv() => {}
                _ = terms.1.recv() => {}
            }
        });
        let _ = quit.send(());
    });
    Ok(())
}

/// A watchdog process that unmounts the disk when this process has ended.
struct UnmountWatchdog;

impl UnmountWatchdog {
    fn start(at: &Path) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("finding this program")?;
        let mut command = Command::new(program);
        command.args(["disk", "janitor", "--at"]).arg(at);
        // The watchdog gets a process group of its own, so that Ctrl-C does not end it. Its
        // standard input closes when this process ends, for whatever reason.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let mut child = command.spawn().context("starting the process that unmounts if this one is killed")?;
        let pipe = child.stdin.take().context("the process that unmounts has no standard input")?;
        // The pipe must stay open until this process ends.
        std::mem::forget(pipe);
        thread::spawn(move || child.wait());
        Ok(Self)
    }
}

/// The main function of the watchdog process: waits until its standard input closes, and unmounts
/// the disk.
pub fn janitor(at: &Path) -> anyhow::Result<()> {
    // Nothing is ever written to the pipe. An error means the same as its end.
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    if mounted_at(at) { detach(at) } else { Ok(()) }
}

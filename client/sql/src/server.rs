//! What the connections to PostgreSQL and MySQL share: the runtime, the authorities, the wait for a login, and the signal to stop.

use std::{env, fs::File, time::Duration};

use tokio::signal::unix::{SignalKind, signal};

use crate::{
    address::Tls,
    failure::{Failure, Kind},
};

const CONNECT_WITHIN: Duration = Duration::from_secs(30);
const CANCEL_WITHIN: Duration = Duration::from_secs(5);

/// Runs the work of a driver. It must be called before the process has a second thread.
pub(crate) fn block_on(tls: &Tls, work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    for path in tls.roots.iter().chain(tls.identity.iter().flat_map(|(certificate, key)| [certificate, key])) {
        File::open(path).map_err(|error| Failure::mistake(format!("{path} can't be read on this worker: {error}")))?;
    }
    if let Some(roots) = &tls.roots {
        // sqlx would add the file to the machine's authorities. These variables replace them, for both drivers.
        #[expect(unsafe_code, reason = "sound, because no other thread exists that could read the environment")]
        unsafe {
            env::set_var("SSL_CERT_FILE", roots);
            env::remove_var("SSL_CERT_DIR");
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| Failure::of_driver(&error))?;
    let result = runtime.block_on(work);
    // A search for a host's address may still block a thread.
    runtime.shutdown_background();
    result
}

pub(crate) async fn connected<T>(connect: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let late = || Failure::new(Kind::Unavailable, format!("the server has not answered within {} s", CONNECT_WITHIN.as_secs()));
    tokio::time::timeout(CONNECT_WITHIN, connect).await.map_err(|_| late())?
}

/// Does the work, unless SIGTERM or SIGINT comes first. Then `cancel` stops the statement in the server, which would go on otherwise.
///
/// Both signals have no effect after this call, so a commit that follows it is not interrupted.
pub(crate) async fn unless_stopped(
    work: impl Future<Output = Result<(), Failure>>,
    cancel: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let listen = |kind| signal(kind).map_err(|error| Failure::of_driver(&error));
    let (mut terminate, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    tokio::select! {
        biased;
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        result = work => return result,
    }
    if !matches!(tokio::time::timeout(CANCEL_WITHIN, cancel).await, Ok(Ok(()))) {
        eprintln!("the server could not be told to stop the statement");
    }
    Err(Failure::new(Kind::Unavailable, "the statements were stopped"))
}

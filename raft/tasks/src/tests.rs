use std::time::Duration;

use futures::FutureExt as _;
use tokio::{
    sync::mpsc::unbounded_channel,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::*;

#[derive(strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
enum Kind {
    Polls,
    Health,
    Permits,
    StepLogs,
    RaftWriter,
}

impl RestartableKind for Kind {}
impl VitalKind for Kind {}

#[tokio::test(start_paused = true)]
async fn the_pause_grows_and_only_the_own_node_shows_the_task_until_it_has_recovered() {
    let (tasks, other, stop) = (Tasks::default(), Tasks::default(), CancellationToken::new());
    let (starts, mut started) = unbounded_channel();
    tasks.restartable(Kind::Polls, &stop, (starts, 0), |(starts, count)| {
        Box::pin(async move {
            starts.send(Instant::now()).unwrap();
            *count += 1;
            match *count {
                1 | 3 => panic!("broken"),
                2 => {}
                _ => sleep(Duration::from_secs(1_000)).await,
            }
        })
    });
    let mut last = started.recv().await.unwrap();
    for (after_ms, failing) in [(100, ""), (200, "polls"), (400, "polls"), (1_000_100, "")] {
        let now = started.recv().await.unwrap();
        assert_eq!(((now - last).as_millis(), tasks.failing().concat().as_str()), (after_ms, failing));
        assert!(other.failing().is_empty());
        last = now;
    }
    stop.cancel();
    assert_eq!(started.recv().await, None);
    assert!(tasks.fatal().now_or_never().is_none());
}

#[tokio::test]
async fn a_vital_task_may_end_only_after_its_token() {
    let (tasks, done) = (Tasks::default(), CancellationToken::new());
    tasks.vital_graceful(Kind::Health, &done.clone(), async move { done.cancel() }).await.unwrap();
    tasks.vital(Kind::Permits, &CancellationToken::new(), async {});
    assert_eq!(tasks.fatal().await.to_string(), "the background task permits returned early");
}

#[tokio::test]
async fn threads_follow_the_same_rules() {
    let (tasks, stop) = (Tasks::default(), CancellationToken::new());
    let (done, mut count) = (stop.clone(), 0);
    let work = move || {
        count += 1;
        assert!(count > 1);
        if count == 3 {
            done.cancel();
        }
    };
    tasks.restartable_thread(Kind::StepLogs, "test", &stop, work).unwrap().join().unwrap();
    assert!(stop.is_cancelled() && tasks.failing().is_empty());
    tasks.vital_thread(Kind::RaftWriter, "test", &CancellationToken::new(), || panic!("broken")).unwrap();
    assert_eq!(tasks.fatal().await.to_string(), "the background task raft-writer panicked: broken");
}

#[tokio::test]
async fn panics_of_short_tasks_and_failures_in_simulations_are_not_hidden() {
    assert!(short::<()>("test", async { panic!("broken") }).await.unwrap_err().is_panic());
    assert!(Tasks::for_simulation().vital_graceful(Kind::Health, &CancellationToken::new(), async {}).await.unwrap_err().is_panic());
}

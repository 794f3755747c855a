//! A worker in the process of the test, which records what it executes. The tests compare the
//! cluster with this record, and not only with the cluster's own answers.

use std::{future::Future, sync::Arc};

use parking_lot::Mutex;
use quorus_sdk::{Output, TaskContext, TaskError, Worker};
use tokio::{sync::oneshot, task::JoinHandle};

use crate::harness::Cluster;

/// One attempt, as the worker saw it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attempt {
    pub run_id: String,
    pub step: String,
    pub attempt: u32,
    pub token: u64,
    pub ended: bool,
}

/// Everything that the workers of a test executed.
#[derive(Clone, Default)]
pub struct Record {
    attempts: Arc<Mutex<Vec<Attempt>>>,
}

impl Record {
    pub fn attempts(&self) -> Vec<Attempt> {
        self.attempts.lock().clone()
    }

    /// The number of attempts, by run and step.
    pub fn counts(&self) -> std::collections::BTreeMap<(String, String), usize> {
        let mut counts = std::collections::BTreeMap::new();
        for attempt in self.attempts.lock().iter() {
            *counts.entry((attempt.run_id.clone(), attempt.step.clone())).or_default() += 1;
        }
        counts
    }

    pub fn begin(&self, context: &TaskContext) -> usize {
        let task = context.task();
        let mut attempts = self.attempts.lock();
        attempts.push(Attempt {
            run_id: task.run_id.clone(),
            step: task.step.clone(),
            attempt: task.attempt,
            token: task.token,
            ended: false,
        });
        attempts.len() - 1
    }

    pub fn end(&self, place: usize) {
        self.attempts.lock()[place].ended = true;
    }
}

/// A worker in this process. It stops when it is dropped.
pub struct Working {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Drop for Working {
    fn drop(&mut self) {
        if self.stop.take().is_some() {
            self.task.abort();
        }
    }
}

/// Starts a worker. It executes tasks of type `work` with `function`, and records each attempt.
pub fn work<F, Fut>(cluster: &Cluster, name: &str, concurrency: usize, record: &Record, function: F) -> Working
where
    F: Fn(TaskContext) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Output, TaskError>> + Send + 'static,
{
    work_as(Worker::builder(cluster.endpoints()).name(name), concurrency, record, function)
}

/// Like [`work`], for a worker with settings of its own.
pub fn work_as<F, Fut>(builder: quorus_sdk::WorkerBuilder, concurrency: usize, record: &Record, function: F) -> Working
where
    F: Fn(TaskContext) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Output, TaskError>> + Send + 'static,
{
    let record = record.clone();
    let function = Arc::new(function);
    let worker = builder
        .queue("default")
        .concurrency(concurrency)
        .register("work", move |context: TaskContext| {
            let (record, function) = (record.clone(), function.clone());
            async move {
                let place = record.begin(&context);
                let result = function(context).await;
                record.end(place);
                result
            }
        })
        .build()
        .unwrap();
    let (stop, stopped) = oneshot::channel();
    let task = tokio::spawn(async move {
        let shutdown = async move {
            stopped.await.ok();
        };
        worker.run(shutdown).await.unwrap();
    });
    Working { stop: Some(stop), task }
}

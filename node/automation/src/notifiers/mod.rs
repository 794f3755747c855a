//! Notifiers: tell people when something needs them.
//!
//! ```text
//!   run, decided by its leader ──> notice in its shard ──┐
//!                                                        ├──> lane of the receiver ──> PagerDuty, Slack, HTTP
//!   schedule, objective ─ raise ─> notice in group 0 ────┘
//! ```
//!
//! A notice records that one receiver must get a message. It is replicated, and removed only after the receiver has
//! accepted the message. So each message is sent at least once, and again if the leader is replaced in between.
//! Receivers recognise a repetition by the key of the message.
//!
//! Reading order:
//! - [`message`]: the content of messages.
//! - [`mod@format`]: the requests for each kind of receiver.
//! - [`sender`]: replaces secrets by their values, and posts a message.
//! - [`lanes`]: finds the notices of the groups that this node leads, and sends them.
//! - [`pace`]: spaces out the messages to Slack.
//! - [`alarm`]: creates notices about schedules and objectives.
//! - [`objectives`]: raises an alarm when the error budget of an objective is spent.
//! - [`risks`]: raises an alarm when a run will probably fail.
//! - [`attention`]: the receiver that needs no notifier, only a setting.

mod alarm;
mod attention;
pub mod format;
mod lanes;
pub mod message;
mod objectives;
mod pace;
mod risks;
pub mod sender;

use std::sync::Arc;

pub(crate) use alarm::{Alarm, raise};
pub(crate) use lanes::leads_system;
pub(crate) use message::known_facts;
use quorus_node_service::ServiceContext;
use reqwest::Url;
use tokio_util::sync::CancellationToken;

/// Starts the tasks that create notices about objectives and risks, and send all messages. They run until `stop` is cancelled.
pub fn start(api: Arc<ServiceContext>, attention_url: Option<Url>, stop: CancellationToken) {
    if let Some(url) = attention_url {
        attention::start(url, api.clone(), stop.clone());
    }
    objectives::start(api.clone(), stop.clone());
    risks::start(api.clone(), stop.clone());
    lanes::start(api, stop);
}

//! The web console: HTML pages under `/ui/` of the HTTP port.
//!
//! A request passes through these modules:
//! - `visitor.rs`: identifies the visitor. `guard.rs` refuses requests that other sites make a browser send.
//!   `pages/login.rs` lets people log in, and `session.rs` has the cookies for that.
//! - `params.rs`: the parameters in the address, which have the whole state of a page.
//! - `pages/`: one module per page, such as `runs/`.
//! - `calls.rs`: calls the API within the process, with the credential of the visitor.
//! - `parts.rs`: tables, statuses and other parts of pages. `offer.rs`: buttons, dialogs and commands. `graph/`: the
//!   boxes of a graph, which a script lays out. `chart.rs`: the axes of charts. `frame.rs`: the layout of all pages.
//! - `zone.rs`: times in the zone that the visitor has chosen. `readable.rs`: makes users' texts safe in each response.
//! - `answer.rs`: the HTTP response. `assets.rs`: styles, scripts and fonts.
//! - `files/`: previews and downloads of the files of steps.
//!
//! To add a page:
//! 1. Write `async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal>` in a module of `pages/`. It
//!    calls the API through `visitor.api`, and ends with `visitor.show(&params, Page::new(TITLE, body))`. `?` turns
//!    an error of the API into a response.
//! 2. Build the body in a function that takes only the API's responses, so that tests need no cluster. Each part that
//!    can change has an `id` and `data-live`, such as a `parts::block`.
//! 3. Add its route to [`Console::router`], and its title to the menu in `frame.rs`. Its style sheet and its script are
//!    named in `assets.rs`, and `main.js` imports the script.
//!
//! A handler that changes something takes a `visitor::Form` instead of a visitor, as in `pages/change.rs`. `offer.rs`
//! builds the dialog, or shows commands to visitors who can't make the change in the console.
//!
//! `live.js` updates each page that has live parts: it requests the same address again, and replaces the parts that differ.
//! It follows links with `data-swap` in the same way. Without scripts, links and forms work, a graph is a list, and pages
//! have to be reloaded by hand.
//!
//! The node renders the pages, so a build needs no Node.js, and the console shares its words with the command line.
//! Only graphs are laid out in the browser, which knows the size of the pane.
//!
//! Invariant: pages call only the API, never a store. Their calls pass the same layers as requests from the network.
//! So access rules, permits and redaction apply to them.
//! Invariant: links are relative, so a proxy can serve the console under any path.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod answer;
mod approver;
mod assets;
mod calls;
mod chart;
mod files;
mod frame;
mod graph;
mod guard;
mod offer;
mod pages;
mod params;
mod parts;
mod readable;
mod session;
mod visitor;
mod zone;

use std::sync::{Arc, OnceLock};

use axum::{Router, http::StatusCode, middleware::map_response, response::Redirect, routing::get};
use quorus_node_access::Access;
use quorus_node_base::config::ConsoleMode;

use self::answer::Refusal;
pub use self::calls::Services;

/// The console of a node. It exists from the start of the process. It responds with 503 until [`Console::open`] is
/// called.
#[derive(Clone, Default, quorus_macros::SendSync)]
pub struct Console {
    mode: ConsoleMode,
    services: Arc<OnceLock<(Services, Access)>>,
}

impl Console {
    /// Creates a console with the mode of the setting `console`.
    pub fn new(mode: ConsoleMode) -> Self {
        Self { mode, services: Arc::default() }
    }

    /// Begins to serve pages. Until then, the node's API does not exist.
    pub fn open(&self, services: Services, rules: Access) {
        // If the services are already set, they stay. They are the same, because a process has one node.
        drop(self.services.set((services, rules)));
    }

    /// The routes for the HTTP port.
    pub fn router(&self) -> Router {
        if self.mode == ConsoleMode::Off {
            return Router::new();
        }
        let first_page = || async { Redirect::temporary("ui/") };
        let no_page =
            || async { Refusal::new(StatusCode::NOT_FOUND, "The console has no page with this address. The menu leads to all pages.") };
        Router::new()
            .route("/", get(first_page))
            .route("/ui", get(first_page))
            .route("/ui/", get(pages::now::page))
            .route("/ui/runs", get(pages::runs::page))
            .route("/ui/run", get(pages::run::page).post(pages::change::change))
            .route("/ui/namespaces", get(frame::namespaces))
            .route("/ui/failures", get(pages::failures::page))
            .route("/ui/bulk", get(pages::bulk::page).post(pages::bulk::change))
            .route("/ui/deadletters", get(pages::deadletters::page).post(pages::deadletters::change))
            .route("/ui/approvals", get(pages::approvals::page))
            .route("/ui/approval", get(pages::run::approval::page).post(pages::run::approval::change))
            .route("/ui/schedules", get(pages::schedules::page).post(pages::schedules::change))
            .route("/ui/queues", get(pages::queues::page).post(pages::queues::change))
            .route("/ui/objectives", get(pages::objectives::page).post(pages::objectives::change))
            .route("/ui/cluster", get(pages::cluster::page))
            .route("/ui/audit", get(pages::audit::page))
            .route("/ui/workflows", get(pages::workflows::page))
            .route("/ui/workflow", get(pages::workflow::page))
            .route("/ui/templates", get(pages::workflow::templates::page))
            .route("/ui/try", get(pages::editor::page).post(pages::editor::send))
            .route("/ui/policies", get(pages::policies::page).post(pages::policies::change))
            .route("/ui/costs", get(pages::costs::page))
            .route("/ui/log", get(pages::run::download))
            .route("/ui/file", get(files::download))
            .route("/ui/start", get(pages::start::page).post(pages::start::start))
            .route("/ui/login", get(pages::login::page).post(pages::login::change))
            .route("/ui/{page}", get(no_page))
            .merge(assets::routes())
            .layer(map_response(answer::protect))
            .layer(axum::middleware::from_fn(zone::follow))
            .with_state(self.clone())
    }
}

//! Renders how the results were produced, and how to repeat the game day.

use maud::{Html, html};

use super::{
    super::html::{pairs, text, with_code},
    Page,
};

impl Page<'_> {
    /// Everything that is needed to repeat the game day, and the lines that were shown.
    pub fn setup(&self) -> Html {
        let (about, setup) = (&self.material.about, &self.material.evidence.setup);
        let mut rows: Vec<(String, Html)> = Vec::new();
        let mut row = |name: &str, value: Html| rows.push((name.to_owned(), value));
        let code = |value: &str| html! { @if !value.is_empty() { code { (value) } } };
        let seed = if about.experiment.is_empty() { setup.seed } else { about.seed };
        row("Seed", code(&seed.to_string()));
        row("Commit", code(if about.git_sha.is_empty() { &setup.commit } else { &about.git_sha }));
        row("Begun", text(&about.begun));
        if about.seconds > 0.0 {
            row("Took", text(format!("{:.1} s", about.seconds)));
        }
        row("Cluster", code(&about.target));
        let (stage, load) = (&about.game_day.stage, &about.game_day.workload);
        if !about.experiment.is_empty() && about.target.is_empty() {
            row("Stage", text(format!("{} nodes, {} workers {}", stage.nodes, stage.workers, stage.flags.join(" "))));
            row("Regions", text(format!("{} {}", stage.regions, stage.rtt).trim()));
        }
        if !about.experiment.is_empty() && !about.no_workload {
            row("Workload", text(format!("{} runs of mix {}, {} a second", load.runs, load.mix, load.rate)));
            row("Chosen rate", text(about.choice.as_ref().map(|choice| choice.reason()).unwrap_or_default()));
        }
        if let Some(own) = &setup.own_runs {
            row("Own runs", with_code(&own.in_words()));
            row("Safe to repeat", code(&own.safe_to_repeat.join(", ")));
        } else if setup.lease_ms > 0 {
            row("Lease, clock bound", text(format!("{} ms, {} ms", setup.lease_ms, setup.clock_bound_ms)));
        }
        if setup.simulated {
            row("Simulated", text("yes: time, network and disks are simulated"));
        }
        if about.processors > 0 {
            row("This machine", text(format!("{} processors, kernel {}", about.processors, about.kernel)));
        }
        for (name, hash) in &about.programs {
            row(&format!("SHA-256 of {name}"), code(hash));
        }
        html! {
            section {
                h2 { "Setup" }
                (pairs("Setup", &rows))
                @if !about.again.is_empty() {
                    h3 { "Do it again" }
                    pre { (about.again) }
                    p {
                        @if !about.no_workload {
                            "The seed fixes the workload, the victims and the order of faults. Real processes are not deterministic: the same "
                            "seed asks the same, and may be answered in another order. "
                        }
                        "Judge the recorded evidence again, with a newer judge, with " code { "quorus-chaos recheck DIR" } "."
                    }
                }
                @if !about.lines.is_empty() {
                    details { summary { "What was shown while it was held" } pre { (about.lines.join("\n")) } }
                }
            }
        }
    }
}

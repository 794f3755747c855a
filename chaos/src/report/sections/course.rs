//! Renders what happened over time: the timeline, and the faults.

use maud::{Html, html};

use super::{
    super::{
        html::{table, text},
        timeline,
        words::{number, span},
    },
    Page,
};

impl Page<'_> {
    /// The timeline, with the same data as tables.
    pub fn timeline(&self) -> Html {
        let series = self.series;
        if series.buckets.is_empty() {
            return html! { section { h2 { "Timeline" } p { "Nothing was recorded." } } };
        }
        let gaps = series.gaps.iter().map(|gap| {
            let during = if gap.during.is_empty() { "no fault".to_owned() } else { gap.during.join("; ") };
            Vec::from([span(gap.to_us - gap.from_us), self.since(gap.from_us), during].map(text))
        });
        let buckets = series.buckets.iter().filter(|bucket| bucket.ok + bucket.fail + bucket.info + bucket.begun > 0).map(|bucket| {
            let times = [bucket.p50_us, bucket.p99_us, bucket.max_us].map(|us| if us == 0 { "–".to_owned() } else { span(us) });
            let calls = [bucket.ok, bucket.fail, bucket.info].map(number);
            [self.since(bucket.from_us)].into_iter().chain(calls).chain(times).chain([number(bucket.begun)]).map(text).collect::<Vec<_>>()
        });
        let headers = ["From", "Done", "Refused", "Unknown", "Median", "99th", "Slowest", "Attempts begun"];
        html! {
            section {
                h2 { "Timeline" }
                (self.legend())
                figure {
                    div.scroll tabindex="0" aria-label="Timeline; scroll sideways" { (timeline::draw(series)) }
                    figcaption.quiet {
                        "Shaded: a fault is in force. Each bar is " (span(series.bucket_us)) "."
                        @if series.points.len() < series.operations {
                            " Of " (number(series.operations as u64)) " calls, " (number(series.points.len() as u64))
                            " are drawn as points, the slowest of each moment among them; bars and lines count all."
                        }
                    }
                }
                @if !series.gaps.is_empty() {
                    h3 { "The longest times without a call that was done" }
                    (table("Gaps", &["How long", "From", "Faults in force then, or just before"], gaps))
                }
                details { summary { "The timeline as a table" } (table("Calls over time", &headers, buckets)) }
            }
        }
    }

    fn legend(&self) -> Html {
        let sign = |class: &str, name: &str| {
            html! { li { svg viewBox="0 0 22 14" aria-hidden="true" { rect class=(class) x=".5" y=".5" width="21" height="13" {} } (name) } }
        };
        let is_used = |class: &str| self.series.bands.iter().any(|band| timeline::class(&band.kind) == class);
        html! {
            ul.legend aria-label="Legend" {
                @if self.series.operations > 0 {
                    (sign("bar ok", "done")) (sign("bar fail", "refused (×)")) (sign("bar info", "nobody knows (△)"))
                }
                @for (class, name) in timeline::CLASSES.iter().filter(|(class, _)| is_used(class)) {
                    (sign(&format!("fault {class}"), &format!("fault: {name}")))
                }
            }
        }
    }

    /// A table of all faults, if there are any.
    pub fn faults(&self) -> Html {
        let rows = self.series.bands.iter().map(|band| {
            let lasted = band.to_us.map_or_else(|| "–".to_owned(), |to| span(to.saturating_sub(band.from_us)));
            let cells: [&str; 7] =
                [&band.kind, &band.targets.join(", "), &self.since(band.from_us), &lasted, &band.state, &band.led(), &band.note];
            Vec::from(cells.map(text))
        });
        let headers = ["Kind", "Target", "Begin", "Lasted", "State", "Led shards", "Note"];
        html! { @if !self.series.bands.is_empty() { section { h2 { "Faults" } (table("Faults in the order of time", &headers, rows)) } } }
    }

    fn since(&self, at_us: u64) -> String {
        format!("{:.2}\u{a0}s", at_us.saturating_sub(self.series.from_us) as f64 / 1e6)
    }
}

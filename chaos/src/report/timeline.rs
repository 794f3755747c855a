//! Draws the timeline as SVG: faults by target, requests per second, latencies, and attempts that
//! workers began.
//!
//! It is drawn here and not in the browser, so that it also works without scripts and on paper.
//! Each kind of element has a pattern or shape of its own, not only a colour.

use std::collections::BTreeMap;

use maud::{Html, html};
use quorus_check::record::Fault;

use super::{
    series::{Band, Bucket, End, Series},
    words::{number, span},
};

const WIDTH: f64 = 1200.0;
const LEFT: f64 = 118.0;
const RIGHT: f64 = 14.0;
const ROW: f64 = 20.0;
const RATE: f64 = 120.0;
const LATENCY: f64 = 160.0;
const BEGUN: f64 = 60.0;
const SPACE: f64 = 34.0;
/// With more rows than this, all links are shown in one row.
const ROWS_MAX: usize = 9;
/// Shorter gaps are not drawn.
const GAP_MIN_US: u64 = 200_000;

/// The CSS class of a fault, which sets its colour and pattern.
pub fn class(kind: &str) -> &'static str {
    let has = |words: &[&str]| words.iter().any(|word| kind.contains(word));
    match kind {
        Fault::OWN => "own",
        _ if has(&["worker"]) => "worker",
        _ if has(&["disk", "power", "flip", "wipe", "torn", "fsync", "eio"]) => "disk",
        _ if has(&["clock"]) => "clock",
        _ if has(&["overload", "burst"]) => "load",
        _ if has(&[
            "partition",
            "isolate",
            "latency",
            "jitter",
            "stall",
            "bandwidth",
            "refuse",
            "reset",
            "half-close",
            "link",
            "cut",
            "unplug",
            "region",
        ]) =>
        {
            "network"
        }
        _ => "process",
    }
}

/// The CSS classes with their names in the legend.
pub const CLASSES: &[(&str, &str)] = &[
    ("process", "process of a node"),
    ("network", "network"),
    ("worker", "worker"),
    ("disk", "disk"),
    ("clock", "clock"),
    ("load", "load"),
    ("own", "own action"),
];

/// The SVG patterns to which the CSS classes refer. A page needs them once.
pub const PATTERNS: &str = include_str!("patterns.svg");

struct Canvas<'a> {
    series: &'a Series,
}

/// Draws the timeline of a series with buckets. Without calls, their lanes are left out.
pub fn draw(series: &Series) -> Html {
    let (canvas, rows, has_calls) = (Canvas { series }, rows(&series.bands), series.operations > 0);
    let rate_top = 22.0 + if rows.is_empty() { 0.0 } else { ROW * rows.len() as f64 + SPACE };
    let latency_top = rate_top + RATE + SPACE;
    let begun_top = if has_calls { latency_top + LATENCY + SPACE } else { rate_top };
    let bottom = begun_top + BEGUN;
    html! {
        svg.timeline viewBox=(format!("0 0 {WIDTH} {}", bottom + 40.0)) role="img" aria-labelledby="tl-title tl-desc" {
            title id="tl-title" { "Timeline of the game day" }
            desc id="tl-desc" { "Faults, calls and attempts over " (span(series.to_us - series.from_us)) ". The same is in the tables below." }
            @for band in series.bands.iter().filter(|band| band.state != "skipped") {
                @let (from, to) = canvas.extent(band);
                (rect(&format!("shade {}", class(&band.kind)), (from, rate_top), ((to - from).max(1.5), bottom - rate_top)))
            }
            @if !rows.is_empty() { (canvas.faults(&rows, 22.0)) }
            @if has_calls { (canvas.rate(rate_top)) (canvas.gaps(rate_top + 9.0)) (canvas.latency(latency_top)) }
            (canvas.begun(begun_top))
            (canvas.axis(bottom, rate_top))
        }
    }
}

/// The faults by target. If there are too many rows, all links share one.
fn rows(bands: &[Band]) -> BTreeMap<String, Vec<&Band>> {
    let mut rows: BTreeMap<String, Vec<&Band>> = BTreeMap::new();
    for band in bands {
        for target in &band.targets {
            rows.entry(target.clone()).or_default().push(band);
        }
    }
    if rows.len() > ROWS_MAX {
        let mut fewer: BTreeMap<String, Vec<&Band>> = BTreeMap::new();
        for (target, bands) in rows {
            let sort = target.split('-').next().unwrap_or_default();
            let row = if sort == "link" { "links".to_owned() } else { target };
            for band in bands {
                let known = fewer.entry(row.clone()).or_default();
                if !known.iter().any(|one| one.id == band.id) {
                    known.push(band);
                }
            }
        }
        rows = fewer;
    }
    rows
}

impl Canvas<'_> {
    fn x(&self, at_us: u64) -> f64 {
        let whole = (self.series.to_us - self.series.from_us).max(1) as f64;
        LEFT + (at_us.saturating_sub(self.series.from_us) as f64 / whole).min(1.0) * (WIDTH - LEFT - RIGHT)
    }

    fn extent(&self, band: &Band) -> (f64, f64) {
        (self.x(band.from_us), self.x(band.to_us.unwrap_or(band.from_us)))
    }

    fn edges(&self, bucket: &Bucket) -> (f64, f64) {
        (self.x(bucket.from_us), self.x(bucket.from_us + self.series.bucket_us))
    }

    fn per_second(&self, count: u64) -> f64 {
        count as f64 * 1_000_000.0 / self.series.bucket_us as f64
    }

    fn faults(&self, rows: &BTreeMap<String, Vec<&Band>>, top: f64) -> Html {
        html! {
            (lane("Faults, by target", top, ROW * rows.len() as f64))
            @for (number, (target, bands)) in rows.iter().enumerate() {
                @let y = top + ROW * number as f64;
                (label("tick end", (LEFT - 6.0, y + 14.0), &quorus_text::brief(target, 18)))
                (self.row(bands, y))
            }
        }
    }

    /// Draws the faults of one target. A name is drawn beside its bar if it covers no other name there.
    fn row(&self, bands: &[&Band], y: f64) -> Html {
        let mut free_from = LEFT;
        let bars = bands.iter().map(|band| {
            let name = band.name();
            let (from, to) = self.extent(band);
            let (width, name_width) = ((to - from).max(5.0), name.chars().count() as f64 * 6.6 + 6.0);
            let inside = name_width <= width;
            let (x, name_class) = match (inside, from + width + name_width < WIDTH - RIGHT) {
                (true, _) => (from + 4.0, "name"),
                (false, true) => (from + width + 3.0, "name"),
                (false, false) => (from - 3.0, "name end"),
            };
            let is_named = inside || x >= free_from;
            if is_named {
                free_from = if inside { from + width } else { x + name_width };
            }
            let doubt = if band.state == "in force" { "" } else { " doubtful" };
            html! {
                g {
                    title { (describe(band, self.series.from_us)) }
                    (rect(&format!("fault {}{doubt}", class(&band.kind)), (from, y + 2.0), (width, ROW - 4.0)))
                    // Text on a pattern is hard to read, so it gets a plain background.
                    @if inside { (rect("chip", (x - 2.0, y + 4.0), (name_width - 2.0, ROW - 8.0))) }
                    @if is_named { (label(name_class, (x, y + 14.0), name)) }
                }
            }
        });
        html! { @for bar in bars { (bar) } }
    }

    fn rate(&self, top: f64) -> Html {
        let ended = |bucket: &Bucket| bucket.ok + bucket.fail + bucket.info;
        let most = ceiling(self.per_second(self.series.buckets.iter().map(ended).max().unwrap_or(0)));
        let height = |count: u64| self.per_second(count) / most * RATE;
        html! {
            (lane("Calls that ended, per second", top, RATE))
            (scale(top, RATE, most))
            @for bucket in self.series.buckets.iter().filter(|bucket| ended(bucket) > 0) {
                @let (from, to) = self.edges(bucket);
                @let at = (bucket.from_us - self.series.from_us) as f64 / 1_000_000.0;
                @let bars = [("bar ok", bucket.ok, 0), ("bar fail", bucket.fail, bucket.ok), ("bar info", bucket.info, bucket.ok + bucket.fail)];
                g {
                    title { (format!("at {at:.1} s: {} done, {} refused, {} unknown", bucket.ok, bucket.fail, bucket.info)) }
                    @for (class, count, below) in bars.into_iter().filter(|(_, count, _)| *count > 0) {
                        (rect(class, (from, top + RATE - height(below + count)), ((to - from - 0.6).max(0.8), height(count))))
                    }
                }
            }
        }
    }

    /// Draws the gaps. The longest come first. A label that would cover another one is left out; the table has all gaps.
    fn gaps(&self, y: f64) -> Html {
        let mut named: Vec<(f64, f64)> = Vec::new();
        let gaps = self.series.gaps.iter().filter(|gap| gap.to_us - gap.from_us >= GAP_MIN_US).map(|gap| {
            let (from, to, text) = (self.x(gap.from_us), self.x(gap.to_us), format!("gap {}", span(gap.to_us - gap.from_us)));
            let length = text.chars().count() as f64 * 6.6 + 8.0;
            let (x, class, area) =
                if to > WIDTH - 120.0 { (from - 3.0, "name end", (from - length, to)) } else { (to + 3.0, "name", (from, to + length)) };
            let is_named = named.iter().all(|(left, right)| area.1 < *left || area.0 > *right);
            named.extend(is_named.then_some(area));
            html! {
                path.gap d=(format!("M{from:.1} {:.1}v8m0-4H{to:.1}m0-4v8", y - 4.0)) {}
                @if is_named { (label(class, (x, y + 4.0), &text)) }
            }
        });
        html! { @for gap in gaps { (gap) } }
    }

    fn latency(&self, top: f64) -> Html {
        let series = self.series;
        let slowest = series.points.iter().map(|point| point.took_us).max().unwrap_or(0).max(1_000) as f64;
        // The scale has the powers of ten of microseconds.
        let (low, high) = (2.0, slowest.log10().ceil().clamp(3.0, 8.0));
        let y = |us: u64| top + LATENCY - ((us.max(100) as f64).log10().clamp(low, high) - low) / (high - low) * LATENCY;
        // All points with the same outcome share one path, which keeps the file small.
        let points = |end: End| -> String {
            let places = series.points.iter().filter(|point| point.end == end).map(|point| (self.x(point.at_us), y(point.took_us)));
            let shape = |(x, y): (f64, f64)| match end {
                End::Ok => format!("M{:.1} {y:.1}h2", x - 1.0),
                End::Fail => format!("M{:.1} {:.1}l5 5m0-5l-5 5", x - 2.5, y - 2.5),
                End::Info => format!("M{x:.1} {:.1}l3.5 6h-7z", y - 4.0),
            };
            places.map(shape).collect()
        };
        let curve = |value: fn(&Bucket) -> u64| -> String {
            let parts = series.buckets.split(|bucket| value(bucket) == 0).flat_map(|part| part.iter().enumerate());
            let point = |(position, bucket): (usize, &Bucket)| {
                format!(
                    "{}{:.1} {:.1}",
                    if position == 0 { 'M' } else { 'L' },
                    self.x(bucket.from_us + series.bucket_us / 2),
                    y(value(bucket))
                )
            };
            parts.map(point).collect()
        };
        html! {
            (lane("How long calls took (logarithmic): points, median (line), 99th percentile (dashed)", top, LATENCY))
            @for decade in (2..=high as u32).map(|power| 10_u64.pow(power)) { (grid_line(y(decade), &short(decade))) }
            path.point.ok d=(points(End::Ok)) {}
            path.point.fail d=(points(End::Fail)) {}
            path.point.info d=(points(End::Info)) {}
            path.curve d=(curve(|bucket| bucket.p50_us)) {}
            path.curve.p99 d=(curve(|bucket| bucket.p99_us)) {}
        }
    }

    fn begun(&self, top: f64) -> Html {
        let most = ceiling(self.per_second(self.series.buckets.iter().map(|bucket| bucket.begun).max().unwrap_or(0)));
        let step = |bucket: &Bucket| {
            let (from, to) = self.edges(bucket);
            format!("L{from:.1} {:.1}H{to:.1}", top + BEGUN - self.per_second(bucket.begun) / most * BEGUN)
        };
        let steps: String = self.series.buckets.iter().map(step).collect();
        html! {
            (lane("Attempts that workers began, per second", top, BEGUN))
            (scale(top, BEGUN, most))
            path.area d=(format!("M{LEFT} {0:.1}{steps}V{0:.1}z", top + BEGUN)) {}
        }
    }

    fn axis(&self, bottom: f64, top: f64) -> Html {
        let whole = (self.series.to_us - self.series.from_us) as f64 / 1_000_000.0;
        let step = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0];
        let step = step.into_iter().find(|step| whole / step <= 14.0).unwrap_or(7200.0);
        html! {
            @for at in (0..=(whole / step) as u32).map(|number| f64::from(number) * step) {
                @let x = self.x(self.series.from_us + (at * 1_000_000.0) as u64);
                path.grid d=(format!("M{x:.1} {top:.1}V{:.1}", bottom + 4.0)) {}
                (label("tick middle", (x, bottom + 18.0), &format!("{} s", tick(at))))
            }
        }
    }
}

fn rect(class: &str, (x, y): (f64, f64), (width, height): (f64, f64)) -> Html {
    html! { rect class=(class) x=(format!("{x:.1}")) y=(format!("{y:.1}")) width=(format!("{width:.1}")) height=(format!("{height:.1}")) {} }
}

fn label(class: &str, (x, y): (f64, f64), words: &str) -> Html {
    html! { text class=(class) x=(format!("{x:.1}")) y=(format!("{y:.1}")) { (words) } }
}

/// Draws the title and the frame of a lane.
fn lane(name: &str, top: f64, height: f64) -> Html {
    html! { (label("lane", (LEFT, top - 6.0), name)) (rect("frame", (LEFT, top), (WIDTH - LEFT - RIGHT, height))) }
}

fn grid_line(y: f64, value: &str) -> Html {
    html! { path.grid d=(format!("M{LEFT} {y:.1}H{:.1}", WIDTH - RIGHT)) {} (label("tick end", (LEFT - 6.0, y + 4.0), value)) }
}

/// Draws grid lines with labels at zero, at the half and at the full scale.
fn scale(top: f64, height: f64, most: f64) -> Html {
    html! { @for part in [0.0, 0.5, 1.0] { (grid_line(top + height - height * part, &tick(most * part))) } }
}

/// Describes a fault in one line.
pub fn describe(band: &Band, zero_us: u64) -> String {
    let at = |us: u64| format!("{:.2} s", us.saturating_sub(zero_us) as f64 / 1_000_000.0);
    let to = band.to_us.map_or_else(String::new, |to| format!(" to {}", at(to)));
    let led = if band.led_shards.is_empty() { String::new() } else { format!(", led shards {}", band.led()) };
    let note = if band.note.is_empty() { String::new() } else { format!(": {}", band.note) };
    format!("{} of {}, {}{to}, {}{led}{note}", band.kind, band.targets.join(", "), at(band.from_us), band.state)
}

/// The next round number that is at least `value`.
fn ceiling(value: f64) -> f64 {
    let mut step = 1.0;
    loop {
        for factor in [1.0, 2.0, 4.0, 5.0, 10.0] {
            if step * factor >= value {
                return step * factor;
            }
        }
        step *= 10.0;
    }
}

fn tick(value: f64) -> String {
    if value.fract().abs() < 1e-6 { number(value.round() as u64) } else { format!("{value:.1}") }
}

fn short(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} µs"),
        1_000..1_000_000 => format!("{} ms", us / 1_000),
        _ => format!("{} s", us / 1_000_000),
    }
}

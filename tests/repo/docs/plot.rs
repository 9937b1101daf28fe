//! Renders the per-second call failure ratio as an SVG chart.

use std::fmt::Write;

use super::timeline::{SecondCounts, Timeline};

const WIDTH: f64 = 800.0;
const MARGIN: f64 = 24.0;
/// Height of the title and legend above the first panel.
const HEADER_HEIGHT: f64 = 84.0;
/// Height of a panel, including the gap below it.
const PANEL_HEIGHT: f64 = 194.0;
/// Extra space below the panels for the time axis labels.
const FOOTER_HEIGHT: f64 = 4.0;
/// Y offsets within a panel: the drain and stop markers, and the top and bottom of the bars.
const MARKERS_Y: f64 = 56.0;
const BARS_TOP: f64 = 66.0;
const BARS_BOTTOM: f64 = 156.0;

/// Colors follow the viewer's theme. An explicit background keeps the text legible on any page.
const STYLE: &str = "\
text{font:15px -apple-system,'Segoe UI','Noto Sans',Helvetica,Arial,sans-serif;fill:#59636e}
.card{fill:#fff;stroke:#d1d9e0}
text.title{font-size:20px;font-weight:600;fill:#1f2328}
text.name{font-size:17px;font-weight:600;fill:#1f2328}
text.good{font-size:17px;font-weight:600;fill:#0969da}
text.bad{font-size:17px;font-weight:600;fill:#cf222e}
.answered{fill:#b6d7f7}
.failed{fill:#cf222e}
.stop{fill:#1f2328}
.drain{stroke:#1f2328;stroke-width:2}
.axis{stroke:#818b98}
@media (prefers-color-scheme:dark){
text{fill:#9198a1}
.card{fill:#0d1117;stroke:#3d444d}
text.title,text.name,.stop{fill:#f0f6fc}
text.good{fill:#58a6ff}
text.bad{fill:#ff7b72}
.answered{fill:#1b4b80}
.failed{fill:#f85149}
.drain{stroke:#f0f6fc}
}";

/// Summarizes the result in one sentence.
pub fn summary(timelines: &[Timeline]) -> String {
    let results: Vec<String> = timelines
        .iter()
        .map(|timeline| format!("{} calls fail with {}", format_failed_of_total(timeline), timeline.registry))
        .collect();
    format!("{} are replaced one by one: {}", instances(timelines), results.join(", "))
}

fn instances(timelines: &[Timeline]) -> String {
    let stopped = timelines.iter().map(|timeline| timeline.total(|second| second.stopped)).max();
    format!("{} instances", stopped.unwrap_or_default())
}

fn format_failed_of_total(timeline: &Timeline) -> String {
    let failed = match timeline.total(|second| second.failed) {
        0 => "none".to_owned(),
        failed => with_separators(failed),
    };
    format!("{failed} of {}", with_separators(timeline.total(|second| second.calls)))
}

/// Renders the chart. Panics if `timelines` is empty.
pub fn svg(timelines: &[Timeline]) -> String {
    let max_seconds = timelines.iter().map(|timeline| timeline.seconds.len()).max().expect("a timeline");
    let second_width = (WIDTH - 2.0 * MARGIN) / max_seconds as f64;
    let height = HEADER_HEIGHT + PANEL_HEIGHT * timelines.len() as f64 + FOOTER_HEIGHT;

    let mut lines = vec![
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
             viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-labelledby=\"title description\">"
        ),
        format!("<title id=\"title\">{}</title>", summary(timelines)),
        format!("<desc id=\"description\">{}</desc>", description(timelines)),
        format!("<style>\n{STYLE}\n</style>"),
        format!(
            "<rect class=\"card\" x=\"0.5\" y=\"0.5\" width=\"{}\" height=\"{}\" rx=\"6\"/>",
            WIDTH - 1.0,
            height - 1.0
        ),
    ];
    lines.extend(header(timelines));
    for (index, timeline) in timelines.iter().enumerate() {
        lines.push(format!(
            "<g transform=\"translate({MARGIN} {})\">",
            HEADER_HEIGHT + PANEL_HEIGHT * index as f64
        ));
        lines.extend(panel(timeline, second_width));
        lines.push("</g>".to_owned());
    }
    lines.push("</svg>\n".to_owned());
    lines.join("\n")
}

/// Returns the chart's alt text.
fn description(timelines: &[Timeline]) -> String {
    let sentences = timelines.iter().map(|Timeline { registry, seconds }| {
        let has_failures = |second: &SecondCounts| second.failed > 0;
        match (seconds.iter().position(has_failures), seconds.iter().rposition(has_failures)) {
            (Some(first), Some(last)) => {
                format!("With {registry}, calls fail from {} to {}.", format_mm_ss(first), format_mm_ss(last))
            }
            _ => format!("With {registry}, no call fails."),
        }
    });
    let sentences: Vec<String> = sentences.collect();
    format!("The fraction of each second's calls that fails. {}", sentences.join(" "))
}

/// Renders the title and legend.
fn header(timelines: &[Timeline]) -> Vec<String> {
    let (calls, seconds) = timelines.iter().fold((0, 0), |(calls, seconds), timeline| {
        (calls + timeline.total(|second| second.calls), seconds + timeline.seconds.len())
    });
    let calls_per_second = f64::from(calls) / seconds as f64;
    let title = format!(
        "{} are replaced one by one, under {calls_per_second:.0} calls per second",
        instances(timelines)
    );
    let y = 62.0;
    vec![
        text("title", "start", MARGIN, 34.0, &title),
        square("answered", MARGIN, y),
        text("", "start", MARGIN + 18.0, y, "calls succeeded"),
        square("failed", MARGIN + 148.0, y),
        text("", "start", MARGIN + 166.0, y, "failed"),
        triangle(MARGIN + 240.0, y),
        text("", "start", MARGIN + 252.0, y, "old instance stops"),
        format!("<path class=\"drain\" d=\"M{} {}h26\"/>", MARGIN + 426.0, y - 5.0),
        text("", "start", MARGIN + 458.0, y, "out of service"),
    ]
}

fn panel(timeline: &Timeline, second_width: f64) -> Vec<String> {
    let width = WIDTH - 2.0 * MARGIN;
    let stops = timeline.seconds_with(|second| second.stopped);
    let waits = Vec::from_iter(timeline.seconds_with(|second| second.drained).into_iter().zip(stops.clone()));
    let subtitle = match waits.iter().map(|(from, to)| to - from).sum::<usize>().checked_div(waits.len()) {
        Some(mean) => format!("Each old instance is out of service for about {mean} s before it stops."),
        None => "Each old instance stops as soon as the new one is up.".to_owned(),
    };
    let result_class = if timeline.total(|second| second.failed) == 0 { "good" } else { "bad" };
    let mut lines = vec![
        text("name", "start", 0.0, 16.0, &timeline.registry),
        text("", "start", 0.0, 37.0, &subtitle),
        text(result_class, "end", width, 16.0, &format!("{} calls failed", format_failed_of_total(timeline))),
        bars("answered", timeline, second_width, |second| second.calls),
        bars("failed", timeline, second_width, |second| second.failed),
        format!("<path class=\"axis\" d=\"M0 {BARS_BOTTOM}h{width}\"/>"),
    ];
    for (drain, stop) in &waits {
        let (from, to) = (*drain as f64 * second_width, *stop as f64 * second_width);
        lines.push(format!("<path class=\"drain\" d=\"M{from:.1} {}H{to:.1}\"/>", MARKERS_Y - 5.0));
    }
    lines.extend(stops.iter().map(|stop| triangle(*stop as f64 * second_width, MARKERS_Y)));
    for minute in 0..=timeline.seconds.len() / 60 {
        let x = (minute * 60) as f64 * second_width;
        let (anchor, label) =
            if minute == 0 { ("start", "0 min".to_owned()) } else { ("middle", minute.to_string()) };
        lines.push(format!("<path class=\"axis\" d=\"M{x:.1} {BARS_BOTTOM}v4\"/>"));
        lines.push(text("", anchor, x, BARS_BOTTOM + 19.0, &label));
    }
    lines
}

/// Renders one bar per second, scaled to `part` as a fraction of its calls. Adjacent bars form a single path.
fn bars(class: &str, timeline: &Timeline, second_width: f64, part: impl Fn(&SecondCounts) -> u32) -> String {
    let mut path = format!("M0 {BARS_BOTTOM}");
    let mut last = BARS_BOTTOM;
    for (index, second) in timeline.seconds.iter().enumerate() {
        let fraction = f64::from(part(second)) / f64::from(second.calls.max(1));
        let y = BARS_BOTTOM - fraction * (BARS_BOTTOM - BARS_TOP);
        if y != last {
            write!(path, "H{:.1}V{y:.1}", index as f64 * second_width).expect("infallible write");
            last = y;
        }
    }
    let end = timeline.seconds.len() as f64 * second_width;
    format!("<path class=\"{class}\" d=\"{path}H{end:.1}V{BARS_BOTTOM}Z\"/>")
}

fn text(class: &str, anchor: &str, x: f64, y: f64, content: &str) -> String {
    let class = if class.is_empty() { String::new() } else { format!(" class=\"{class}\"") };
    format!("<text{class} x=\"{x:.1}\" y=\"{y}\" text-anchor=\"{anchor}\">{content}</text>")
}

/// Renders a legend swatch for text on baseline `y`.
fn square(class: &str, x: f64, y: f64) -> String {
    format!("<rect class=\"{class}\" x=\"{x}\" y=\"{}\" width=\"12\" height=\"12\"/>", y - 11.0)
}

/// Renders a downward-pointing triangle centered at `x`.
fn triangle(x: f64, y: f64) -> String {
    format!("<path class=\"stop\" d=\"M{x:.1} {y}l-6 -10h12z\"/>")
}

fn format_mm_ss(second: usize) -> String {
    format!("{}:{:02}", second / 60, second % 60)
}

/// Formats a number with thousands separators.
fn with_separators(number: u32) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", with_separators(number / 1000), number % 1000),
    }
}

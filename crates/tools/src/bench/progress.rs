//! Progress bars, drawn on stderr if it is a terminal.

use std::convert::Infallible;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use tokio::time::{Instant, sleep};

use super::window::MeasurementWindow;

const DRAWS_PER_SECOND: u8 = 5;
const TEMPLATE: &str = "{msg:<12} [{bar:40}] {pos}/{len}";
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// Creates a progress bar of length `steps`. Nothing is drawn without a terminal.
pub(crate) fn bar(label: &'static str, steps: usize) -> ProgressBar {
    let target = ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND);
    let style = ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(Some(steps as u64), target)
        .with_style(style.progress_chars("=> "))
        .with_message(label)
        .with_finish(ProgressFinish::AndClear)
}

/// Displays the benchmark's elapsed time. Never returns.
pub(crate) async fn show_elapsed(window: &MeasurementWindow) -> Infallible {
    let seconds = (window.end - window.start).as_secs_f64().ceil() as u64;
    let bar = bar("warming up", usize::try_from(seconds).unwrap_or(usize::MAX));
    loop {
        let now = Instant::now();
        if now >= window.measure_from {
            bar.set_message("measuring");
        }
        bar.set_position(now.saturating_duration_since(window.start).as_secs().min(seconds));
        sleep(UPDATE_INTERVAL).await;
    }
}

//! Bar charts over time. The bars are SVG that stretches, and the labels are HTML, which stays
//! readable at any width.

use jiff::Timestamp;
use maud::{Markup, html};
use sekali_model::text::time;
use sekali_status::watch::traffic::{Bucket, HOUR_MS, MINUTE_MS};
use serde::Deserialize;

use super::components::url;

/// The width of a bar's slot, in SVG units.
const WIDTH: usize = 10;
const HEIGHT: i64 = 100;

/// The time that a chart covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChartPeriod {
    Minutes,
    Hour,
    Day,
    Week,
}

impl ChartPeriod {
    /// All periods, shortest first.
    const ALL: [Self; 4] = [Self::Minutes, Self::Hour, Self::Day, Self::Week];

    /// Returns the shortest period that shows everything since `first_at_ms`, or else the longest.
    pub(super) fn fitting(first_at_ms: Option<i64>, now_ms: i64) -> Self {
        let first_at_ms = first_at_ms.unwrap_or(now_ms);
        let mut periods = Self::ALL.into_iter();
        periods
            .find(|period| period.start_ms(now_ms) <= first_at_ms)
            .unwrap_or(Self::Week)
    }

    /// Returns the time that one bar covers.
    pub(super) fn bar_ms(self) -> i64 {
        match self {
            Self::Minutes | Self::Hour => MINUTE_MS,
            Self::Day | Self::Week => HOUR_MS,
        }
    }

    /// Returns the period's length in words.
    pub(super) fn words(self) -> &'static str {
        match self {
            Self::Minutes => "10 min",
            Self::Hour => "1 hour",
            Self::Day => "1 day",
            Self::Week => "1 week",
        }
    }

    fn code(self) -> &'static str {
        match self {
            Self::Minutes => "minutes",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
        }
    }

    fn bars(self) -> usize {
        match self {
            Self::Minutes => 10,
            Self::Hour => 60,
            Self::Day => 24,
            Self::Week => 7 * 24,
        }
    }

    /// Returns when the first bar begins, if the last one contains `now_ms`.
    fn start_ms(self, now_ms: i64) -> i64 {
        (now_ms / self.bar_ms() + 1 - self.bars() as i64) * self.bar_ms()
    }

    /// Renders links that set the `period` of a page, and keep its other parameters.
    pub(super) fn tabs(self, path: &str, kept: &[(&str, &str)]) -> Markup {
        html! {
            nav.tabs aria-label="Period" {
                @for period in Self::ALL {
                    a href=(url(path, kept.iter().copied().chain([("period", period.code())]))) aria-current=[(period == self).then_some("true")] { (period.words()) }
                }
            }
        }
    }
}

/// Counts over a period that ends now, in stacked layers.
pub(super) struct Chart {
    period: ChartPeriod,
    start_ms: i64,
    layers: Vec<ChartLayer>,
}

struct ChartLayer {
    name: &'static str,
    class: &'static str,
    counts: Vec<i64>,
}

impl Chart {
    pub(super) fn new(period: ChartPeriod, now_ms: i64) -> Self {
        Self {
            period,
            start_ms: period.start_ms(now_ms),
            layers: Vec::new(),
        }
    }

    /// Adds a layer on top. `class` is its colour: `accent`, `quiet`, `odd` or `bad`.
    pub(super) fn layer(
        mut self,
        name: &'static str,
        class: &'static str,
        buckets: impl Iterator<Item = Bucket>,
    ) -> Self {
        let mut counts = vec![0; self.period.bars()];
        for bucket in buckets {
            let bar = (bucket.first_at - self.start_ms).div_euclid(self.period.bar_ms());
            if let Some(count) = usize::try_from(bar)
                .ok()
                .and_then(|bar| counts.get_mut(bar))
            {
                *count += bucket.count;
            }
        }
        self.layers.push(ChartLayer {
            name,
            class,
            counts,
        });
        self
    }

    /// Returns the sum of all bars.
    pub(super) fn total(&self) -> i64 {
        self.layers.iter().flat_map(|layer| &layer.counts).sum()
    }

    /// Renders a chart for a table cell.
    pub(super) fn small(&self, label: &str) -> Markup {
        let top = self.highest();
        html! {
            svg.spark viewBox=(self.view_box()) preserveAspectRatio="none" role="img" aria-label=(label) {
                @for bar in 0..self.period.bars() { (self.stack(bar, top)) }
            }
        }
    }

    /// Renders a chart with axes. `link` returns the page for a bar's start and end, if it has one.
    pub(super) fn large(
        &self,
        caption: &str,
        link: impl Fn(&str, &str) -> Option<String>,
    ) -> Markup {
        let top = round_up(self.highest());
        let bars = self.period.bars();

        let format = if self.period == ChartPeriod::Week {
            "%a %H:%M"
        } else {
            "%H:%M"
        };
        let clock = |bar| {
            Timestamp::from_millisecond(self.start_of(bar))
                .unwrap_or_default()
                .strftime(format)
        };

        html! {
            figure.chart {
                div.values { span { (top) } span { (top / 2) } span { "0" } }
                svg viewBox=(self.view_box()) preserveAspectRatio="none" role="group" aria-label=(caption) {
                    @for bar in (0..bars).filter(|bar| self.height_of(*bar) > 0) {
                        a href=[link(&time(self.start_of(bar)), &time(self.start_of(bar + 1)))] {
                            title data-at=(time(self.start_of(bar))) { (clock(bar)) " UTC" @for layer in &self.layers { ", " (layer.counts[bar]) " " (layer.name) } }
                            rect.slot x=(bar * WIDTH) width=(WIDTH) height=(HEIGHT) {}
                            (self.stack(bar, top))
                        }
                    }
                }
                div.times {
                    @for bar in (0..bars).step_by(bars / 4) {
                        time.clock.weekday[self.period == ChartPeriod::Week] datetime=(time(self.start_of(bar))) title=(time(self.start_of(bar))) { (clock(bar)) " UTC" }
                    }
                }
                figcaption { (caption) @for layer in &self.layers { span class={ "key " (layer.class) } { (layer.name) } } }
            }
        }
    }

    fn stack(&self, bar: usize, top: i64) -> Markup {
        let mut y = HEIGHT;
        let mut parts = Vec::new();
        for layer in self.layers.iter().filter(|layer| layer.counts[bar] > 0) {
            // The minimum height keeps one error among thousands of deliveries visible.
            let height = (layer.counts[bar] * HEIGHT / top).max(2);
            y = (y - height).max(0);
            parts.push(html! { rect class=(layer.class) x=(bar * WIDTH + 1) y=(y) width=(WIDTH - 2) height=(height) {} });
        }
        html! { @for part in parts { (part) } }
    }

    fn start_of(&self, bar: usize) -> i64 {
        self.start_ms + bar as i64 * self.period.bar_ms()
    }

    fn height_of(&self, bar: usize) -> i64 {
        self.layers.iter().map(|layer| layer.counts[bar]).sum()
    }

    fn highest(&self) -> i64 {
        (0..self.period.bars())
            .map(|bar| self.height_of(bar))
            .fold(1, i64::max)
    }

    fn view_box(&self) -> String {
        format!("0 0 {} {HEIGHT}", self.period.bars() * WIDTH)
    }
}

/// Returns a round number for the top of an axis.
/// The number is even, because the axis also shows its half.
fn round_up(highest: i64) -> i64 {
    let step = 10_i64.pow(highest.ilog10()).max(2);
    (highest + step - 1) / step * step
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fitting_period_is_the_shortest_that_shows_the_first_bar() {
        let now_ms = 1_000 * HOUR_MS + 30 * MINUTE_MS;
        for (age_minutes, expected) in [
            (0, "10 min"),
            (9, "10 min"),
            (10, "1 hour"),
            (60, "1 day"),
            (23 * 60 + 30, "1 day"),
            (23 * 60 + 31, "1 week"),
            (50_000, "1 week"),
        ] {
            let period = ChartPeriod::fitting(Some(now_ms - age_minutes * MINUTE_MS), now_ms);
            assert_eq!(period.words(), expected, "{age_minutes}");
        }
    }
}

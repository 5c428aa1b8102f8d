//! Formats results as Markdown, and writes them between the markers of a page.

use std::path::Path;

use crate::contender::Figures;
use crate::error::Result;
use crate::part::{Part, Ratio};

/// Stolen processor time above this share is reported.
const MAX_STOLEN: f64 = 0.05;
/// The suffix that marks a disturbed measurement.
const DISTURBED: &str = " †";

/// The results of one part.
#[derive(Default)]
pub(crate) struct Section {
    pub(crate) rows: Vec<Row>,
    pub(crate) facts: Vec<Fact>,
}

/// The results of one case, by round.
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) rounds: Vec<Figures>,
}

/// A single figure outside the main table.
pub(crate) struct Fact {
    pub(crate) name: String,
    pub(crate) values: Vec<f64>,
    pub(crate) is_disturbed: bool,
}

impl Section {
    /// Returns the tables of cases, ratios and single figures.
    pub(crate) fn text(&self, part: &Part) -> String {
        let mut text = heading(part.title, part.name)
            + "| what | a second | p50 ms | p99 ms | receiver µs | servers µs | receiver MB |\n\
            | --- | --- | --- | --- | --- | --- | --- |\n";
        text.extend(self.rows.iter().map(Row::text));
        if !part.ratios.is_empty() {
            text.push_str("\n| ratio | rate | less processor time | less memory |\n");
            text.push_str("| --- | --- | --- | --- |\n");
            text.extend(part.ratios.iter().map(|ratio| self.ratio(ratio)));
        }
        if !self.facts.is_empty() {
            text.push_str("\n| what | figure |\n| --- | --- |\n");
            text.extend(self.facts.iter().map(Fact::text));
        }
        let mut facts = self.facts.iter();
        if self.rows.iter().any(Row::is_disturbed) || facts.any(|fact| fact.is_disturbed) {
            text.push_str("\n† Other processes disturbed this measurement.\n");
        }
        text + &stolen_note(self.rows.iter())
    }

    fn ratio(&self, ratio: &Ratio) -> String {
        let [of, over] = [ratio.of, ratio.over].map(|row| &self.rows[row]);
        let mark = mark(of.is_disturbed() || over.is_disturbed());
        let rate = Spread::ratio(of, over, |figures| figures.rate);
        let cost = Spread::ratio(over, of, Figures::cost);
        let memory = Spread::ratio(over, of, |figures| figures.memory).median;
        let (of, over) = (&of.name, &over.name);
        format!(
            "| {of} ÷ {over}{mark} | {} | {} | {memory:.1} |\n",
            rate.text(2),
            cost.text(2)
        )
    }
}

impl Row {
    pub(crate) fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            rounds: Vec::new(),
        }
    }

    /// Creates a row from a single measurement.
    pub(crate) fn once(name: impl Into<String>, figures: Figures) -> Self {
        Self {
            rounds: vec![figures],
            ..Self::new(name)
        }
    }

    pub(crate) fn is_disturbed(&self) -> bool {
        self.rounds.iter().any(|figures| figures.is_disturbed)
    }

    pub(crate) fn spread(&self, value: impl Fn(&Figures) -> f64) -> Spread {
        Spread::of(self.rounds.iter().map(value))
    }

    fn text(&self) -> String {
        let median = |value: fn(&Figures) -> f64| self.spread(value).median;
        let latency = |value| {
            if self.rounds.iter().all(|figures| figures.has_latencies) {
                format!("{:.1}", median(value))
            } else {
                "–".to_owned()
            }
        };
        format!(
            "| {}{} | {} | {} | {} | {:.0} | {:.0} | {:.0} |\n",
            self.name,
            mark(self.is_disturbed()),
            self.spread(|figures| figures.rate).text(0),
            latency(|figures| figures.p50),
            latency(|figures| figures.p99),
            median(|figures| figures.receiver),
            median(|figures| figures.servers),
            median(|figures| figures.memory),
        )
    }
}

impl Fact {
    fn text(&self) -> String {
        let spread = Spread::of(self.values.iter().copied());
        let (name, mark, figure) = (&self.name, mark(self.is_disturbed), spread.text(2));
        format!("| {name}{mark} | {figure} |\n")
    }
}

/// Returns a sentence about stolen processor time, if there was much.
pub(crate) fn stolen_note<'r>(rows: impl Iterator<Item = &'r Row>) -> String {
    let stolen = rows
        .flat_map(|row| &row.rounds)
        .map(|figures| figures.stolen)
        .fold(0.0, f64::max);
    if stolen <= MAX_STOLEN {
        return String::new();
    }
    let percent = stolen * 100.0;
    format!("\nThe machine's host took up to {percent:.0} % of the processors' time.\n")
}

/// Returns the suffix that marks a disturbed measurement.
pub(crate) fn mark(is_disturbed: bool) -> &'static str {
    if is_disturbed { DISTURBED } else { "" }
}

/// Returns a section's title, and the command that measures it.
pub(crate) fn heading(title: &str, part: &str) -> String {
    format!("### {title}\n\n`bench/run {part}`\n\n")
}

/// Replaces the text between a section's two markers in `page`.
/// A section with a disturbed measurement is not written, so the page keeps its last sound figures.
pub(crate) fn write(page: &Path, name: &str, section: &str) -> Result<()> {
    if section.contains(DISTURBED) {
        eprintln!("{name} was disturbed and is not written; run it again on a quiet machine");
        return Ok(());
    }
    let text = std::fs::read_to_string(page)?;
    let (begin, end) = (
        format!("<!-- bench/run {name} -->\n"),
        format!("<!-- end of {name} -->"),
    );
    let split = text.split_once(&begin);
    let Some((before, Some((_, after)))) =
        split.map(|(before, rest)| (before, rest.split_once(&end)))
    else {
        eprintln!(
            "{name} is not written, because {} has no markers for it",
            page.display()
        );
        return Ok(());
    };
    std::fs::write(
        page,
        format!("{before}{begin}\n{}\n\n{end}{after}", section.trim_end()),
    )?;
    Ok(())
}

/// The median, minimum and maximum over rounds.
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    pub(crate) fn of(values: impl Iterator<Item = f64>) -> Self {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        Self {
            median: values[values.len() / 2],
            min: values[0],
            max: values[values.len() - 1],
        }
    }

    /// Returns the ratio of the medians, with the minimum and maximum ratio per round.
    pub(crate) fn ratio(of: &Row, over: &Row, value: impl Fn(&Figures) -> f64) -> Self {
        let rounds = of.rounds.iter().zip(&over.rounds);
        Self {
            median: of.spread(&value).median / over.spread(&value).median,
            ..Self::of(rounds.map(|(of, over)| value(of) / value(over)))
        }
    }

    pub(crate) fn text(&self, digits: usize) -> String {
        let (median, min, max) = (self.median, self.min, self.max);
        if min == max {
            format!("{median:.digits$}")
        } else {
            format!("{median:.digits$} ({min:.digits$}..{max:.digits$})")
        }
    }
}

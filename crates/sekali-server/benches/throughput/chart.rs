//! Draws latency against rate as SVG. Both axes are logarithmic.

/// Colours that colour-blind readers can tell apart.
const COLOURS: [&str; 4] = ["#555555", "#0072b2", "#cc79a7", "#d55e00"];
const LEFT: f64 = 64.0;
const RIGHT: f64 = 600.0;
const TOP: f64 = 20.0;
const BOTTOM: f64 = 350.0;

pub(crate) struct Curve {
    pub(crate) name: &'static str,
    pub(crate) is_peer: bool,
    /// Each rate with its latency in milliseconds.
    pub(crate) points: Vec<(f64, f64)>,
}

/// Places a rate from 100 to 10,000.
fn x(rate: f64) -> f64 {
    (LEFT + (rate.log10() - 2.0) / 2.0 * (RIGHT - LEFT)).round()
}

/// Places a latency from 1 to 1,000 milliseconds.
fn y(ms: f64) -> f64 {
    (BOTTOM - ms.log10().clamp(0.0, 3.0) / 3.0 * (BOTTOM - TOP)).round()
}

pub(crate) fn svg(curves: &[Curve]) -> String {
    let mut lines = vec![
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 880 400" font-family="sans-serif" font-size="13">"#.to_owned(),
        r#"<rect width="880" height="400" fill="white"/>"#.to_owned(),
        label((x(1000.0), BOTTOM + 40.0), "middle", "events of 1 KB a second, all applied"),
        format!(r#"<g transform="rotate(-90)">{}</g>"#, label((-(TOP + BOTTOM) / 2.0, 18.0), "middle", "answered, p99 ms")),
    ];
    let grid = r##"stroke="#dddddd""##;
    for rate in [100.0, 200.0, 500.0, 1e3, 2e3, 5e3, 1e4] {
        lines.push(line(&[(x(rate), TOP), (x(rate), BOTTOM)], grid));
        lines.push(label((x(rate), BOTTOM + 18.0), "middle", &rate.to_string()));
    }
    for ms in [1.0, 3.0, 10.0, 30.0, 100.0, 300.0, 1e3] {
        lines.push(line(&[(LEFT, y(ms)), (RIGHT, y(ms))], grid));
        lines.push(label((LEFT - 6.0, y(ms) + 4.0), "end", &ms.to_string()));
    }
    for ((curve, colour), row) in curves.iter().zip(COLOURS).zip(1..) {
        let dashes = if curve.is_peer { "6 4" } else { "none" };
        let style = format!(r#"stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}""#);
        let points: Vec<_> = curve
            .points
            .iter()
            .map(|(rate, ms)| (x(*rate), y(*ms)))
            .collect();
        lines.push(line(&points, &style));
        lines.extend(
            points
                .iter()
                .map(|(x, y)| format!(r#"<circle cx="{x}" cy="{y}" r="3" fill="{colour}"/>"#)),
        );
        let legend = TOP + 22.0 * f64::from(row);
        lines.push(line(
            &[(RIGHT + 16.0, legend), (RIGHT + 42.0, legend)],
            &style,
        ));
        lines.push(label((RIGHT + 50.0, legend + 4.0), "start", curve.name));
    }
    lines.join("\n") + "\n</svg>\n"
}

fn line(points: &[(f64, f64)], style: &str) -> String {
    let points: Vec<_> = points.iter().map(|(x, y)| format!("{x},{y}")).collect();
    format!(
        r#"<polyline points="{}" fill="none" {style}/>"#,
        points.join(" ")
    )
}

fn label((x, y): (f64, f64), anchor: &str, text: &str) -> String {
    format!(r#"<text x="{x}" y="{y}" text-anchor="{anchor}">{text}</text>"#)
}
